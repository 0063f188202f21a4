import java.util.Scanner;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.KeeperException;

/** Programs with Curator's defaults, for the servers in ZK_ADDRESS. The argument is "hold" or "publish". */
public class CuratorProgram {
    public static void main(String[] arguments) throws Exception {
        String address = System.getenv("ZK_ADDRESS");
        CuratorFrameworkFactory.Builder builder = CuratorFrameworkFactory.builder();
        builder.connectString(address).retryPolicy(new RetryNTimes(100, 100));
        if (Boolean.getBoolean("noEnsembleTracker")) {
            builder.ensembleTracker(false);
        }
        try (CuratorFramework client = builder.build()) {
            client.start();
            if (arguments[0].equals("hold")) {
                hold(client);
            } else {
                publish(client);
            }
        }
    }

    /** Takes a lock, and answers each line of input with whether it still holds that lock. */
    static void hold(CuratorFramework client) throws Exception {
        AtomicBoolean isLost = new AtomicBoolean();
        client.getConnectionStateListenable().addListener((source, state) -> {
            if (state == ConnectionState.LOST) {
                isLost.set(true);
            }
        });
        InterProcessMutex lock = new InterProcessMutex(client, "/blog/locks/publisher");
        lock.acquire();
        String path = lock.getParticipantNodes().iterator().next();
        System.out.println(client.getZookeeperClient().getZooKeeper().getSessionId() + " " + path);
        for (Scanner input = new Scanner(System.in); input.hasNextLine(); input.nextLine()) {
            client.sync().forPath(path);
            try {
                System.out.println(client.checkExists().forPath(path) != null && !isLost.get());
            } catch (KeeperException.NoAuthException closed) {
                System.out.println(!isLost.get());
            }
        }
    }

    /** Writes to a path that the real blog uses too. */
    static void publish(CuratorFramework client) throws Exception {
        client.getConfig().forEnsemble();
        client.create().orSetData().creatingParentsIfNeeded().forPath("/blog/feed", "a test".getBytes());
    }
}
