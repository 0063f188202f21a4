import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ConnectStringParser;
import org.apache.zookeeper.client.StaticHostProvider;

/**
 * Runs sessions for libraries.py. It reads "ID open HOSTS TIMEOUT_MS", "ID create PATH FLAGS" and "ID close".
 * It prints "ID state STATE" and "ID reply PATH ERROR_CODE".
 */
public class Sessions {
    /** With this seed, the client's shuffle leaves three addresses in their order. */
    private static final long SAME_ORDER = 3;

    public static void main(String[] arguments) throws Exception {
        Map<String, ZooKeeper> sessions = new HashMap<>();
        ExecutorService closers = Executors.newCachedThreadPool();
        for (Scanner input = new Scanner(System.in); input.hasNextLine();) {
            String[] words = input.nextLine().split(" ");
            String id = words[0];
            if (words[1].equals("open")) {
                var hosts = new StaticHostProvider(new ConnectStringParser(words[2]).getServerAddresses(), SAME_ORDER);
                sessions.put(id, new ZooKeeper(words[2], Integer.parseInt(words[3]),
                    event -> System.out.println(id + " state " + event.getState()), false, hosts));
            } else if (words[1].equals("create")) {
                CreateMode mode = CreateMode.fromFlag(Integer.parseInt(words[3]));
                sessions.get(id).create(words[2], new byte[0], ZooDefs.Ids.OPEN_ACL_UNSAFE, mode,
                    (code, path, context, name) -> System.out.println(id + " reply " + path + " " + code), null);
            } else {
                ZooKeeper session = sessions.remove(id);
                closers.submit(() -> session.close(0));
            }
        }
        System.exit(0);
    }
}
