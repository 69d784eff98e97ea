import java.io.*;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.*;
import java.util.concurrent.CountDownLatch;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.server.util.KafkaScheduler;
import org.apache.kafka.storage.internals.checkpoint.OffsetCheckpointFile;
import org.apache.kafka.storage.internals.log.*;
import org.apache.kafka.storage.log.metrics.BrokerTopicStats;

/**
 * Runs Kafka's own LogManager as the reference. It loads, and so recovers, log dirs without a broker, then closes them
 * as a clean shutdown would. It reads one command per line:
 *
 *   load dir=PATH [dir=PATH]... threads=N now=MS [close=false] [default=key:value]... [topic=NAME:key:value]...
 *        [retain=true] [describe=FILE]
 *
 * With retain, it also runs one retention check at the stored high watermarks. FILE gets one JSON document with the
 * offsets, batches and aborted transactions that a consumer could read from each log.
 *
 * and answers "ok loaded ms=N cpu=N epoch=N", "ok failed TEXT" when a broker would not have started, or "ok offline ..." when
 * a dir was taken offline. The epoch is the one a broker would report to the controller; -1 means an unclean shutdown.
 */
public class KafkaLoader {
    public static void main(String[] none) throws Exception {
        CommandLoop.serve(KafkaLoader::load);
    }

    static String oneLine(Throwable t) {
        return t.toString().replaceAll("\\s+", " ");
    }

    /** A clock whose wall time is fixed at {@code now}. Everything else is real. */
    static Time clock(long now) {
        return (Time) Proxy.newProxyInstance(KafkaLoader.class.getClassLoader(), new Class<?>[] {Time.class}, (p, method, args) -> {
            if (method.getName().equals("milliseconds")) return now;
            try {
                return method.invoke(Time.SYSTEM, args);
            } catch (InvocationTargetException e) {
                throw e.getCause();
            }
        });
    }

    /** What a broker does when it creates the replica, and what its retention task or its cleaner then does. */
    static void applyRetention(UnifiedLog log, LogDirFailureChannel failures) throws IOException {
        var stored = new OffsetCheckpointFile(new File(log.parentDir(), "replication-offset-checkpoint"), failures).read();
        log.updateHighWatermark(stored.getOrDefault(log.topicPartition(), 0L));
        log.deleteOldSegments();
    }

    static void describe(Collection<UnifiedLog> logs, String file) throws IOException {
        StringJoiner all = new StringJoiner(",\n", "{", "}");
        for (UnifiedLog log : logs) {
            long start = log.logStartOffset(), end = log.logEndOffset();
            List<List<Long>> batches = new ArrayList<>(), aborted = new ArrayList<>();
            for (LogSegment segment : log.logSegments()) {
                long bytes = 0;
                for (var batch : segment.log().batches()) {
                    batch.ensureValid();
                    bytes += batch.sizeInBytes();
                    if (batch.lastOffset() >= start) batches.add(List.of(batch.lastOffset(), batch.checksum()));
                }
                if (bytes != segment.size()) throw new IOException("a consumer cannot read to the end of " + segment);
            }
            for (var txn : log.collectAbortedTransactions(start, end)) {
                aborted.add(List.of(txn.lastOffset(), txn.producerId(), Math.max(start, txn.firstOffset())));
            }
            all.add("\"%s\": {\"start\": %d, \"end\": %d, \"batches\": %s, \"aborted\": %s}".formatted(log.name(), start, end, batches, aborted));
        }
        Files.writeString(Path.of(file), all.toString());
    }

    static String load(String[] words) throws Exception {
        List<File> dirs = new ArrayList<>();
        Map<String, Object> defaults = new HashMap<>();
        Map<String, Properties> topics = new HashMap<>();
        int threads = 1;
        long now = System.currentTimeMillis();
        boolean close = true, retain = false;
        String description = null;
        for (String word : words) {
            int eq = word.indexOf('=');
            String key = eq < 0 ? word : word.substring(0, eq), value = word.substring(eq + 1);
            switch (key) {
                case "load" -> { }
                case "dir" -> dirs.add(new File(value));
                case "threads" -> threads = Integer.parseInt(value);
                case "now" -> now = Long.parseLong(value);
                case "close" -> close = Boolean.parseBoolean(value);
                case "retain" -> retain = Boolean.parseBoolean(value);
                case "describe" -> description = value;
                case "default" -> defaults.put(value.split(":")[0], value.split(":")[1]);
                case "topic" -> topics.computeIfAbsent(value.split(":")[0], x -> new Properties()).put(value.split(":")[1], value.split(":")[2]);
                default -> throw new IllegalArgumentException(word);
            }
        }
        LogConfig base = new LogConfig(defaults);
        Map<String, LogConfig> overrides = new HashMap<>();
        topics.forEach((name, props) -> overrides.put(name, LogConfig.fromProps(defaults, props)));
        KafkaScheduler scheduler = new KafkaScheduler(1, true);
        scheduler.startup();
        LogDirFailureChannel failures = new LogDirFailureChannel(dirs.size());
        long never = Long.MAX_VALUE;
        LogManager manager = new LogManager(dirs, List.of(), resource -> new Properties(), base, new CleanerConfig(false), threads,
            never, never, never, never, 900_000, new ProducerStateManagerConfig(86_400_000, true), 600_000, scheduler,
            new BrokerTopicStats(), failures, clock(now), false, never, (a, b, c, d, e) -> null);
        long epoch = manager.readBrokerEpochFromCleanShutdownFiles().orElse(-1);
        var system = (com.sun.management.OperatingSystemMXBean) java.lang.management.ManagementFactory.getOperatingSystemMXBean();
        long wall = System.nanoTime(), cpu = system.getProcessCpuTime();
        try {
            manager.loadLogs(base, overrides, log -> false);
        } catch (Throwable t) {
            scheduler.shutdown();
            return "failed " + oneLine(t);
        }
        wall = System.nanoTime() - wall;
        cpu = system.getProcessCpuTime() - cpu;
        if (retain) for (UnifiedLog log : manager.allLogs()) applyRetention(log, failures);
        if (description != null) describe(manager.allLogs(), description);
        // This single-threaded scheduler writes the leader epochs, so our task runs after those writes.
        CountDownLatch written = new CountDownLatch(1);
        scheduler.scheduleOnce("behind the leader epochs", written::countDown);
        written.await();
        boolean offline = dirs.stream().anyMatch(dir -> failures.hasOfflineLogDir(dir.getAbsolutePath()));
        if (close) manager.shutdown(-1);
        scheduler.shutdown();
        return (offline ? "offline" : "loaded") + " ms=" + wall / 1_000_000 + " cpu=" + cpu / 1_000_000 + " epoch=" + epoch;
    }
}
