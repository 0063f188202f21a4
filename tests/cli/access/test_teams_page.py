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

JAVA = rf"""
```sh
jars=/usr/share/java
printf 'addauth %s\nget /shop/threads\nquit\n' "$(sed 's/:/ /' web.auth)" |
    CLIENT_JVMFLAGS="-cp $jars/zookeeper.jar:$jars/netty-codec.jar:$jars/netty-resolver.jar" \
    {ZK_CLI} -server zk1:2281 -client-configuration ensemble/client-apps/java.properties | grep -x 4
```
"""

TRIAL = """
```sh
zkstore put /shop/conf ""  # exits with 1: it is beside a secret
mkdir config && echo 1 > config/size
zkstore push config /shop/conf --apply --acl role:shop:cdrwa,role:shop-apps:r
zkstore follow /shop/conf copy --report /shop/hosts --profile ensemble/client-dev -- grep '^[0-9]' copy/size &
follower=$!
echo many > config/size
zkstore push config /shop/conf --apply --report /shop/hosts --wait 1  # exits with 1
echo 2 > config/size && zkstore push config /shop/conf --apply --report /shop/hosts --wait 1
grep -x 2 copy/size
kill $follower
wait $follower || true
```
"""

AFTERWARDS = r"""
```sh
url=https://zk1:8080/api/v1/storage/shop/threads
ask() { curl -fsS --cacert ensemble/client-apps/browser.pem -u "$(cut -d: -f2- web-2.auth)" "$@"; }
etag=$(ask -o value -w '%header{etag}' $url)
ask -H "If-None-Match: $etag" "$url?wait=30s" > waited &
zkstore put /shop/threads 8
wait $!
grep -x 8 waited
zkstore get /shop/threads --profile ensemble/client-dev  # exits with 1
zkstore get /shop/threads --profile ensemble/client-apps --auth-file web.auth  # exits with 1
zkstore get /shop/payment-key --profile ensemble/client-apps --auth-file web-2.auth  # exits with 1
```
"""


@pytest.mark.heavy
@pytest.mark.interop
def test_a_team_lives_by_its_page_with_curl_kazoo_java_and_a_trial(tmp_path):
    require("ip", ZK_CLI)
    before, heading, after = manual.page("teams").partition("## Remove a leaver")
    examples = re.findall(r"(?s)```(?:bash|py)\n.*?```\n", manual.page("grants"))
    assert heading and len(examples) == 2
    programs = "".join(f"{example}```text\n4\n```\n" for example in examples)
    page = SERVICE + before + programs + JAVA + TRIAL + after + AFTERWARDS
    documented.run(page.replace("```bash\n", "```sh\n").replace("```py\n", "```python\n"), tmp_path)
