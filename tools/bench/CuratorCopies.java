// Curator's side of mirror_benchmark.py: opens `count` sessions, each with a TreeCache. Arguments: servers, path, count.

import java.util.ArrayList;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.TreeCache;
import org.apache.curator.retry.RetryOneTime;

@SuppressWarnings("deprecation")  // CuratorCache replaces it, but needs servers of version 3.6 or later.
public class CuratorCopies {
    public static void main(String[] arguments) throws Exception {
        String top = arguments[1];
        var clients = new ArrayList<CuratorFramework>();
        for (int number = 0; number < Integer.parseInt(arguments[2]); number++) {
            var client = CuratorFrameworkFactory.newClient(arguments[0], 600_000, 600_000, new RetryOneTime(100));
            client.start();
            client.blockUntilConnected();
            clients.add(client);
        }
        System.out.println("connected");
        System.in.read();
        for (var client : clients) {
            var cache = new TreeCache(client, top);
            cache.getListenable().addListener((ignored, event) -> {
                switch (event.getType()) {
                    case INITIALIZED -> System.out.println("full " + (cache.getCurrentChildren(top).size() + 1));
                    case NODE_UPDATED -> System.out.println("seen " + new String(event.getData().getData()));
                    default -> {}
                }
            });
            cache.start();
        }
        System.in.read();
        Runtime.getRuntime().halt(0);
    }
}
