"""The pages on teams and on grants run as they stand, on three servers from `zkstore init`."""

import re

import pytest

from tests import documented
from tests.trials import require
from zkstore import manual

ZK_CLI = "/usr/share/zookeeper/bin/zkCli.sh"

# In place of deploy.sh and systemd, each server gets an address of its own in the page's private network.
SERVICE = r"""
```sh
printf '%s\n' '127.0.0.1 localhost' '192.0.2.1 zk1' '192.0.2.2 zk2' '192.0.2.3 zk3' > hosts
mount --bind hosts /etc/hosts
zkstore init zk1 zk2 zk3 --program /opt/zkstore/bin/zkstore
for n in 1 2 3; do
    folder=$PWD/ensemble/server-zk$n
    ip address add 192.0.2.$n/32 dev lo
    mkdir -m 700 data$n && cp $folder/myid data$n
    sed -e "s|/etc/zkstore|$folder|; s|/var/lib/zkstore|$PWD/data$n|; s|=0.0.0.0|=192.0.2.$n|" \
        -e "s|quorumListenOnAllIPs=true|secureClientPortAddress=192.0.2.$n|" $folder/zoo.cfg > zoo$n.cfg
    zkstore serve zoo$n.cfg > log$n 2>&1 &
done
until zkstore get / --profile ensemble/client-super; do sleep 0.1; done
until zkstore status --profile ensemble/client-super | grep '3 of 3 voters'; do sleep 0.1; done
```
"""

OTHER_CLIENTS = rf"""
```sh
jars=/usr/share/java
CLIENT_JVMFLAGS="-cp $jars/zookeeper.jar:$jars/netty-codec.jar:$jars/netty-resolver.jar" \
    {ZK_CLI} -server zk1:2281 -client-configuration ensemble/client-api/java.properties get /shop/config/threads |
    grep -x 4
zkstore access /shop --grant x509:CN=ci:r --like role:shop-apps
zkstore access role:shop-apps --revoke x509:CN=api | grep 'x509:CN=api is in use by at least 1 session'
```
```python
import json
from pathlib import Path

from kazoo.client import KazooClient

client = KazooClient(**json.loads(Path("ensemble/client-api/kazoo.json").read_text()))
client.start()
assert client.get("/shop/secrets/payment-key")[0] == b"key-1"
client.stop()
```
"""

NEW_CERTIFICATE = """
```sh
zkstore init --client api-2
kill %?uvicorn
wait %?uvicorn || true
sed -i s/client-api/client-api-2/ shop.py
uvicorn shop:app > api.log 2>&1 &
```
"""

AFTERWARDS = r"""
```sh
status() { curl -s -o /dev/null -w '%{http_code}' --cacert ensemble/browser.pem -u "$(cut -d: -f2- $1)" "$url$2"; }
url=https://zk1:8080/api/v1/storage
zkstore get /shop/config/threads | grep -x 4
zkstore put /shop/config/threads 8
until grep -x 8 live/threads; do sleep 0.1; done
until grep '{"/shop/config/threads":"8"}' node.log; do sleep 0.1; done
until curl -fs -X POST 127.0.0.1:8000/order | grep '"threads":8'; do sleep 0.1; done
zkstore put /shop/secrets/next-key key-3
zkstore get /shop/secrets/payment-key --profile ensemble/client-api-2 | grep -x key-2
zkstore get /shop/secrets/payment-key --profile ensemble/client-api  # exits with 1
zkstore get /shop/secrets/next-key --profile ensemble/client-api-2  # exits with 1
zkstore get /shop/secrets/payment-key --profile ensemble/client-host1  # exits with 1
zkstore get /shop/config/threads --profile ensemble/client-dev  # exits with 1
[ $(status web.auth /shop/secrets/payment-key) = 403 ]
for login in first-web.auth dev.auth; do status $login /shop/config/threads | grep -x '40[13]'; done
```
"""


@pytest.mark.heavy
@pytest.mark.interop
def test_a_team_lives_by_its_page_with_fastapi_node_and_a_follower(tmp_path):
    require("ip", ZK_CLI)
    before, heading, after = manual.page("teams").partition("## Remove a leaver")
    (node_program,) = re.findall(r"(?s)```js\n.*?```\n", manual.page("http"))
    (curl,) = re.findall(r"(?s)```bash\n.*?```\n", manual.page("grants"))
    assert heading
    between = f"{curl}```text\n4\n```\n{OTHER_CLIENTS}```sh\ncp web.auth first-web.auth\n```\n"
    after, sentence, end = after.partition("Restart the program with")
    assert sentence
    page = SERVICE + node_program + before + between + after + NEW_CERTIFICATE + end + AFTERWARDS
    documented.run(page.replace("```bash\n", "```sh\n").replace("```py\n", "```python\n"), tmp_path)
