import com.fasterxml.jackson.databind.ObjectMapper;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import org.apache.bookkeeper.meta.LedgerMetadataSerDe;
import org.apache.bookkeeper.mledger.proto.ManagedCursorInfo;
import org.apache.bookkeeper.mledger.proto.ManagedLedgerInfo;
import org.apache.pulsar.client.admin.PulsarAdmin;
import org.apache.pulsar.client.api.Consumer;
import org.apache.pulsar.client.api.PulsarClient;
import org.apache.pulsar.client.api.Schema;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZKUtil;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

/**
 * Seeds and lists a cluster with stock settings. The arguments and the line protocol are those of RigClient.
 *
 *   produce TOPIC,... COUNT      publishes to each topic with a schema, one entry per message
 *   attach TOPIC                 connects a consumer, which stays
 *   disconnected TOPIC           whether that consumer has ever lost its connection
 *   shadow WEB TOPIC SOURCE      creates a shadow topic, partitioned like its source
 *   topics PATH                  JSON: the ledgers and cursors of every managed ledger at or below PATH
 *   nodes PATH                   JSON: the value of every non-empty node at or below PATH
 *   get PATH    put PATH [BASE64]    copy FROM TO    remove PATH          the last two are recursive
 *
 * Listings read only ZooKeeper, so they load no topic.
 */
public final class StockClient {
    /** A listed ledger. It has -1 entries if BookKeeper does not know it. */
    public record Ledger(long id, long entries, long bytes, boolean open) { }

    private final ObjectMapper json = new ObjectMapper();
    private final Map<String, Consumer<String>> consumers = new TreeMap<>();
    private final String service;
    private final ZooKeeper zk;
    private PulsarClient pulsar;

    private StockClient(String[] args) throws Exception {
        service = args[0];
        zk = new ZooKeeper(args[1], 60_000, event -> { });
    }

    public static void main(String[] args) throws Exception {
        StockClient client = new StockClient(args);
        CommandLoop.serve(words -> client.run(URLDecoder.decode(String.join(" ", words), StandardCharsets.UTF_8).split(" ")));
    }

    private String run(String[] words) throws Exception {
        switch (words[0]) {
            case "produce" -> produce(words[1].split(","), Integer.parseInt(words[2]));
            case "attach" -> consumers.put(words[1],
                    pulsar().newConsumer(Schema.STRING).topic(words[1]).subscriptionName("attached").subscribe());
            case "disconnected" -> {
                // The answer arrives after any earlier notice that the broker closed the consumer.
                consumers.get(words[1]).getLastMessageIds();
                return String.valueOf(consumers.get(words[1]).getLastDisconnectedTimestamp() != 0);
            }
            case "shadow" -> {
                try (PulsarAdmin admin = PulsarAdmin.builder().serviceHttpUrl(words[1]).build()) {
                    admin.topics().createShadowTopic(words[2], words[3]);
                }
            }
            case "topics" -> {
                return json.writeValueAsString(topics(words[1]));
            }
            case "nodes" -> {
                return json.writeValueAsString(nodes(words[1]));
            }
            case "get" -> {
                return Base64.getEncoder().encodeToString(zk.getData(words[1], false, null));
            }
            case "put" -> put(words[1], Base64.getDecoder().decode(words.length > 2 ? words[2] : ""));
            case "copy" -> {
                for (String path : ZKUtil.listSubTreeBFS(zk, words[1])) {
                    put(words[2] + path.substring(words[1].length()), zk.getData(path, false, null));
                }
            }
            case "remove" -> {
                if (zk.exists(words[1], false) != null) {
                    ZKUtil.deleteRecursive(zk, words[1]);
                }
            }
            default -> throw new IllegalArgumentException("unknown command " + words[0]);
        }
        return "";
    }

    private PulsarClient pulsar() throws Exception {
        if (pulsar == null) {
            pulsar = PulsarClient.builder().serviceUrl(service).build();
        }
        return pulsar;
    }

    private void produce(String[] topics, int count) throws Exception {
        List<CompletableFuture<Void>> runs = new ArrayList<>();
        for (String topic : topics) {
            var builder = pulsar().newProducer(Schema.STRING).topic(topic).enableBatching(false);
            runs.add(builder.createAsync().thenCompose(producer -> {
                for (int i = 0; i < count; i++) {
                    producer.sendAsync("message " + i);
                }
                return producer.flushAsync().thenCompose(flushed -> producer.closeAsync());
            }));
        }
        runs.forEach(CompletableFuture::join);
    }

    private void put(String path, byte[] value) throws Exception {
        if (zk.exists(path, false) == null) {
            zk.create(path, value, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        } else {
            zk.setData(path, value, -1);
        }
    }

    private TreeMap<String, byte[]> nodes(String path) throws Exception {
        TreeMap<String, byte[]> found = new TreeMap<>();
        try {
            byte[] value = zk.getData(path, false, null);
            if (value != null && value.length > 0) {
                found.put(path, value);
            }
            for (String child : zk.getChildren(path, false)) {
                found.putAll(nodes(path + "/" + child));
            }
        } catch (KeeperException.NoNodeException e) {
            found.clear();
        }
        return found;
    }

    private Map<String, Object> topics(String root) throws Exception {
        TreeMap<String, byte[]> nodes = nodes(root);
        Map<String, Object> topics = new TreeMap<>();
        for (String path : nodes.keySet()) {
            boolean isCursor = nodes.containsKey(path.substring(0, path.lastIndexOf('/')));
            if (isCursor) {
                continue;
            }
            ManagedLedgerInfo info = new ManagedLedgerInfo();
            info.parseFrom(nodes.get(path));
            List<Ledger> ledgers = new ArrayList<>();
            for (int i = 0; i < info.getLedgerInfosCount(); i++) {
                ledgers.add(ledger(info.getLedgerInfoAt(i).getLedgerId()));
            }
            Map<String, Long> backlogs = new TreeMap<>();
            Map<String, List<Long>> positions = new TreeMap<>();
            // '0' follows '/', so the range holds the children.
            nodes.subMap(path + "/", path + "0").forEach((child, value) -> {
                ManagedCursorInfo cursor = new ManagedCursorInfo();
                cursor.parseFrom(value);
                String name = child.substring(path.length() + 1);
                backlogs.put(name, backlog(cursor, ledgers));
                positions.put(name, List.of(cursor.getMarkDeleteLedgerId(), cursor.getMarkDeleteEntryId()));
            });
            topics.put(path, Map.of("ledgers", ledgers, "backlogs", backlogs, "positions", positions));
        }
        return topics;
    }

    private Ledger ledger(long id) throws Exception {
        String path = "/ledgers/%02d/%04d/L%04d".formatted(id / 100_000_000, id / 10_000 % 10_000, id % 10_000);
        try {
            var metadata = new LedgerMetadataSerDe().parseConfig(zk.getData(path, false, null), id, Optional.empty());
            return new Ledger(id, metadata.getLastEntryId() + 1, metadata.getLength(), !metadata.isClosed());
        } catch (KeeperException.NoNodeException e) {
            return new Ledger(id, -1, 0, false);
        }
    }

    /** The entries after the stored position. It is exact if the topic is not loaded. */
    private static long backlog(ManagedCursorInfo cursor, List<Ledger> ledgers) {
        long at = cursor.getMarkDeleteLedgerId();
        return ledgers.stream().filter(ledger -> ledger.id() >= at)
                .mapToLong(ledger -> ledger.entries() - (ledger.id() == at ? cursor.getMarkDeleteEntryId() + 1 : 0)).sum();
    }
}
