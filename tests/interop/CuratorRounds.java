import java.util.ArrayList;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;

/**
 * One application at each server in the arguments. Each is the master of a LeaderLatch, and all share one lock.
 * A line "N PATH" lets application N do a round of steady_clients.py. It prints "N round BEFORE AFTER", or "N round"
 * after a ConnectionLoss. "N lost WHAT" may come at any time.
 */
public class CuratorRounds implements LeaderLatchListener {
    private static final int SESSION_MS = 120_000;
    private static final AtomicInteger holders = new AtomicInteger();

    private final int number;
    private final CuratorFramework client;
    private final LeaderLatch latch;
    private final InterProcessMutex lock;

    private CuratorRounds(int number, String server) throws Exception {
        this.number = number;
        client = CuratorFrameworkFactory.builder().connectString(server).ensembleTracker(false)
            .sessionTimeoutMs(SESSION_MS).connectionTimeoutMs(SESSION_MS).retryPolicy(new RetryForever(20)).build();
        client.getConnectionStateListenable().addListener((source, state) -> {
            if (!state.isConnected()) {
                say("lost " + state);
            }
        });
        client.start();
        lock = new InterProcessMutex(client, "/curator-lock");
        latch = new LeaderLatch(client, "/curator-latch-" + number);
        latch.addListener(this);
        latch.start();
    }

    @Override
    public void isLeader() {}

    @Override
    public void notLeader() {
        say("lost the latch");
    }

    private void say(String text) {
        System.out.println(number + " " + text);
    }

    /** Curator would repeat a write after a ConnectionLoss, so this uses the handle below it. */
    private String write(String path) throws Exception {
        ZooKeeper handle = client.getZookeeperClient().getZooKeeper();
        Semaphore fired = new Semaphore(0);
        Stat before = handle.exists(path, event -> fired.release());
        Stat after = handle.setData(path, new byte[0], -1);
        fired.acquire();
        return before.getVersion() + " " + after.getVersion();
    }

    private void round(String path) {
        try {
            latch.await();
            lock.acquire();
            String versions;
            try {
                if (holders.incrementAndGet() != 1) {
                    throw new IllegalStateException("two hold the lock");
                }
                versions = write(path);
            } finally {
                holders.decrementAndGet();
                lock.release();
            }
            say("round " + versions);
        } catch (KeeperException.ConnectionLossException error) {
            say("round");
        } catch (Exception error) {
            say("round failed: " + error);
        }
    }

    public static void main(String[] servers) throws Exception {
        List<CuratorRounds> applications = new ArrayList<>();
        for (String server : servers) {
            applications.add(new CuratorRounds(applications.size(), server));
        }
        ExecutorService threads = Executors.newCachedThreadPool();
        for (Scanner input = new Scanner(System.in); input.hasNext();) {
            CuratorRounds application = applications.get(input.nextInt());
            String path = input.next();
            threads.execute(() -> application.round(path));
        }
        System.exit(0);
    }
}
