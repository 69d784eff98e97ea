import com.google.protobuf.ByteString;
import java.net.URLDecoder;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.hedwig.client.HedwigClient;
import org.apache.hedwig.client.api.Client;
import org.apache.hedwig.client.api.MessageHandler;
import org.apache.hedwig.client.api.Subscriber;
import org.apache.hedwig.client.conf.ClientConfiguration;
import org.apache.hedwig.exceptions.PubSubException;
import org.apache.hedwig.protocol.PubSubProtocol.LedgerRange;
import org.apache.hedwig.protocol.PubSubProtocol.LedgerRanges;
import org.apache.hedwig.protocol.PubSubProtocol.Message;
import org.apache.hedwig.protocol.PubSubProtocol.MessageSeqId;
import org.apache.hedwig.protocol.PubSubProtocol.PublishResponse;
import org.apache.hedwig.protocol.PubSubProtocol.SubscribeRequest.CreateOrAttach;
import org.apache.hedwig.protocol.PubSubProtocol.SubscriptionData;
import org.apache.hedwig.protocol.PubSubProtocol.SubscriptionEvent;
import org.apache.hedwig.protocol.PubSubProtocol.SubscriptionOptions;
import org.apache.hedwig.protocol.PubSubProtocol.SubscriptionPreferences;
import org.apache.hedwig.protocol.PubSubProtocol.SubscriptionState;
import org.apache.hedwig.protoextensions.SubscriptionStateUtils;
import org.apache.hedwig.server.regions.HedwigHubClient;
import org.apache.hedwig.util.Callback;
import org.apache.hedwig.util.HedwigSocketAddress;
import org.apache.hedwig.util.SubscriptionListener;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Id;
import org.apache.zookeeper.data.Stat;
import org.apache.zookeeper.server.auth.DigestAuthenticationProvider;

/**
 * Runs Hedwig's own client for the Hedwig rig.
 *
 * The arguments are a hub's host:port:sslport and ZooKeeper's address. Each line of stdin is a command: words separated
 * by spaces and percent-encoded where needed, then options as KEY=VALUE. Each command is answered by one line: "ok" and
 * its output, or "failed" and the cause. The option hub=true selects a hub subscriber, whose id begins with two
 * underscores.
 *
 *   publish TOPIC COUNT [size=100]           returns the last message's number
 *   subscribe TOPIC SUB [mode=create_or_attach] [bound=N] [window=N] [filter=CLASS]      and detaches
 *   prepare ROOT TOPIC SUB...                creates subscribers at 0, as a hub would, for a topic without an owner;
 *                                            a hub that sees a topic without subscribers never collects its ledgers
 *   consume TOPIC SUB COUNT [end=ID]         receives COUNT messages, consumes up to the last of them and detaches;
 *                                            fails if message ID, the last of the topic, arrives before that
 *   consumeto TOPIC SUB ID                   consumes up to ID without receiving it, and detaches
 *   online NAME TOPIC SUB [consume=false] [comeback=true]      stays attached
 *   heard NAME                               received=COUNT first=ID last=ID events=EVENT,...
 *   release NAME                             detaches
 *   abandon NAME                             closes the connection without detaching
 *   unsubscribe TOPIC SUB
 *   show ROOT TOPIC                          the metadata, decoded by Hedwig's classes: ledgers=ID:START:END,...
 *                                            subs=NAME:POINTER:VERSION:MTIME,... with - for a missing value
 *   lock PATH USER:PASSWORD                  restricts a node to this user
 *   get PATH    stat PATH    put PATH [BASE64]    ls PATH    rm PATH
 */
public final class HedwigDriver {
    private final String hub;
    private final String zkAddress;
    private final Map<Boolean, Client> clients = new HashMap<>();
    private final Map<String, Online> online = new HashMap<>();
    private ZooKeeper zk;

    private HedwigDriver(String[] args) {
        hub = args[0];
        zkAddress = args[1];
    }

    public static void main(String[] args) throws Exception {
        CommandLoop.serve(new HedwigDriver(args)::run);
    }

    /** A command's positional arguments and options. */
    private static final class Words {
        private final List<String> plain = new ArrayList<>();
        private final Map<String, String> options = new HashMap<>();

        Words(String[] words) {
            for (int i = 1; i < words.length; i++) {
                int eq = words[i].indexOf('=');
                if (eq > 0) {
                    options.put(words[i].substring(0, eq), decode(words[i].substring(eq + 1)));
                } else {
                    plain.add(decode(words[i]));
                }
            }
        }

        static String decode(String s) {
            return URLDecoder.decode(s.replace("+", "%2B"), StandardCharsets.UTF_8);
        }

        String at(int i) {
            return plain.get(i);
        }

        ByteString bytes(int i) {
            return ByteString.copyFromUtf8(plain.get(i));
        }

        int number(int i) {
            return Integer.parseInt(plain.get(i));
        }

        boolean is(String key, boolean otherwise) {
            return Boolean.parseBoolean(options.getOrDefault(key, Boolean.toString(otherwise)));
        }

        SubscriptionOptions subscription(boolean comeBack) {
            SubscriptionOptions.Builder builder = SubscriptionOptions.newBuilder().setForceAttach(false)
                    .setEnableResubscribe(comeBack)
                    .setCreateOrAttach(CreateOrAttach.valueOf(options.getOrDefault("mode", "create_or_attach").toUpperCase()));
            if (options.containsKey("bound")) {
                builder.setMessageBound(Integer.parseInt(options.get("bound")));
            }
            if (options.containsKey("window")) {
                builder.setMessageWindowSize(Integer.parseInt(options.get("window")));
            }
            if (options.containsKey("filter")) {
                builder.setMessageFilter(options.get("filter"));
            }
            return builder.build();
        }
    }

    private String run(String[] words) throws Exception {
        Words w = new Words(words);
        switch (words[0]) {
            case "publish":
                return publish(w);
            case "subscribe":
                return attached(w, subscriber -> "");
            case "prepare":
                prepare(w.at(0) + "/" + w.at(1), w.plain.subList(2, w.plain.size()));
                return "";
            case "consume":
                return attached(w, subscriber -> consume(subscriber, w));
            case "consumeto":
                return attached(w, subscriber -> {
                    subscriber.consume(w.bytes(0), w.bytes(1), MessageSeqId.newBuilder().setLocalComponent(w.number(2)).build());
                    return "";
                });
            case "online":
                online.put(w.at(0), new Online(w));
                return "";
            case "heard":
                return online.get(w.at(0)).heard();
            case "release":
                online.remove(w.at(0)).release(true);
                return "";
            case "abandon":
                online.remove(w.at(0)).release(false);
                return "";
            case "unsubscribe":
                subscriber(w).unsubscribe(w.bytes(0), w.bytes(1));
                return "";
            case "show":
                return show(w.at(0) + "/" + w.at(1));
            case "get":
                return Base64.getEncoder().encodeToString(zk().getData(w.at(0), false, null));
            case "stat":
                Stat s = zk().exists(w.at(0), false);
                return s == null ? "none" : String.format("version=%d czxid=%d mzxid=%d ctime=%d mtime=%d children=%d",
                        s.getVersion(), s.getCzxid(), s.getMzxid(), s.getCtime(), s.getMtime(), s.getNumChildren());
            case "put":
                put(w.at(0), w.plain.size() > 1 ? Base64.getDecoder().decode(w.at(1)) : new byte[0]);
                return "";
            case "ls":
                List<String> children = new ArrayList<>(zk().getChildren(w.at(0), false));
                children.sort(null);
                children.replaceAll(child -> URLEncoder.encode(child, StandardCharsets.UTF_8));
                return String.join(" ", children);
            case "lock":
                String digest = DigestAuthenticationProvider.generateDigest(w.at(1));
                zk().setACL(w.at(0), List.of(new ACL(ZooDefs.Perms.ALL, new Id("digest", digest))), -1);
                return "";
            case "rm":
                zk().delete(w.at(0), -1);
                return "";
            default:
                throw new IllegalArgumentException("no such command: " + words[0]);
        }
    }

    // ---- connections

    private interface Action {
        String run(Subscriber subscriber) throws Exception;
    }

    /**
     * Attaches, runs an action and detaches. A hub does not answer CONSUME, but on a multiplexed channel it answers the
     * CLOSESUBSCRIPTION that follows. The hub may write the new position to ZooKeeper after that answer.
     */
    private String attached(Words w, Action action) throws Exception {
        Client client = client(w.is("hub", false), true);
        try {
            Subscriber subscriber = client.getSubscriber();
            subscriber.subscribe(w.bytes(0), w.bytes(1), w.subscription(false));
            try {
                return action.run(subscriber);
            } finally {
                subscriber.closeSubscription(w.bytes(0), w.bytes(1));
            }
        } finally {
            client.close();
        }
    }

    private Client client(boolean hubs, boolean multiplexed) {
        ClientConfiguration configuration = new ClientConfiguration() {
            @Override
            public boolean isSubscriptionChannelSharingEnabled() {
                return multiplexed;
            }

            @Override
            protected HedwigSocketAddress getDefaultServerHedwigSocketAddress() {
                return new HedwigSocketAddress(hub);
            }

            @Override
            public boolean isAutoSendConsumeMessageEnabled() {
                return false;
            }

            @Override
            public long getSubscribeReconnectRetryWaitTime() {
                return 2_000; // a fifth of the default, to shorten the tests
            }

            @Override
            public int getMaximumOutstandingMessages() {
                return 1_000_000;
            }
        };
        return hubs ? new HedwigHubClient(configuration) : new HedwigClient(configuration);
    }

    private Client shared(boolean hubs) {
        return clients.computeIfAbsent(hubs, key -> client(key, false));
    }

    private Subscriber subscriber(Words w) {
        return shared(w.is("hub", false)).getSubscriber();
    }

    private ZooKeeper zk() throws Exception {
        if (zk == null || !zk.getState().isAlive()) {
            CountDownLatch connected = new CountDownLatch(1);
            zk = new ZooKeeper(zkAddress, 30_000, event -> connected.countDown());
            if (!connected.await(20, TimeUnit.SECONDS)) {
                throw new IllegalStateException("no ZooKeeper at " + zkAddress);
            }
        }
        return zk;
    }

    private void put(String path, byte[] data) throws Exception {
        try {
            zk().setData(path, data, -1);
        } catch (KeeperException.NoNodeException e) {
            zk().create(path, data, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        }
    }

    private void prepare(String path, List<String> subs) throws Exception {
        if (zk().exists(path + "/hub", false) != null) {
            throw new IllegalStateException("a hub has it already");
        }
        for (int at = path.indexOf('/', 1); at > 0; at = path.indexOf('/', at + 1)) {
            createIfMissing(path.substring(0, at), new byte[0]);
        }
        createIfMissing(path, new byte[0]);
        createIfMissing(path + "/subscribers", new byte[0]);
        byte[] atZero = SubscriptionData.newBuilder()
                .setState(SubscriptionState.newBuilder().setMsgId(MessageSeqId.newBuilder().setLocalComponent(0)))
                .setPreferences(SubscriptionPreferences.newBuilder()).build().toByteArray();
        for (String sub : subs) {
            createIfMissing(path + "/subscribers/" + sub, atZero);
        }
    }

    private void createIfMissing(String path, byte[] data) throws Exception {
        try {
            zk().create(path, data, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        } catch (KeeperException.NodeExistsException e) {
            // The node already exists.
        }
    }

    // ---- messages

    /** Each body starts with the message's number and a space, and is padded with dots. */
    private String publish(Words w) throws Exception {
        int count = w.number(1);
        int size = Integer.parseInt(w.options.getOrDefault("size", "100"));
        var publisher = shared(false).getPublisher();
        AtomicLong last = new AtomicLong();
        AtomicReference<PubSubException> failed = new AtomicReference<>();
        Semaphore inFlight = new Semaphore(200);
        for (int i = 0; i < count; i++) {
            StringBuilder body = new StringBuilder(i + " ");
            while (body.length() < size) {
                body.append('.');
            }
            Message message = Message.newBuilder().setBody(ByteString.copyFromUtf8(body.toString())).build();
            if (i == 0) {
                // Send the first message alone, so that the others find a connection to the owner.
                last.set(publisher.publish(w.bytes(0), message).getPublishedMsgId().getLocalComponent());
                continue;
            }
            inFlight.acquire();
            publisher.asyncPublishWithResponse(w.bytes(0), message, new Callback<PublishResponse>() {
                @Override
                public void operationFinished(Object context, PublishResponse response) {
                    last.accumulateAndGet(response.getPublishedMsgId().getLocalComponent(), Math::max);
                    inFlight.release();
                }

                @Override
                public void operationFailed(Object context, PubSubException e) {
                    failed.compareAndSet(null, e);
                    inFlight.release();
                }
            }, null);
        }
        if (!inFlight.tryAcquire(200, 60, TimeUnit.SECONDS)) {
            throw new IllegalStateException("not all messages were taken within a minute");
        }
        if (failed.get() != null) {
            throw failed.get();
        }
        return Long.toString(last.get());
    }

    private String consume(Subscriber subscriber, Words w) throws Exception {
        int count = w.number(2);
        long end = Long.parseLong(w.options.getOrDefault("end", "-1"));
        CountDownLatch done = new CountDownLatch(1);
        AtomicLong received = new AtomicLong();
        AtomicReference<MessageSeqId> last = new AtomicReference<>();
        subscriber.startDelivery(w.bytes(0), w.bytes(1), (topic, sub, message, callback, context) -> {
            long number = received.incrementAndGet();
            if (number == count) {
                last.set(message.getMsgId());
            }
            if (number == count || message.getMsgId().getLocalComponent() == end) {
                done.countDown();
            }
            callback.operationFinished(context, null);
        });
        if (!done.await(120, TimeUnit.SECONDS)) {
            throw new IllegalStateException("timed out after " + received.get() + " messages");
        }
        if (last.get() == null) {
            throw new IllegalStateException("nothing more after " + received.get() + " messages");
        }
        subscriber.consume(w.bytes(0), w.bytes(1), last.get());
        return Long.toString(last.get().getLocalComponent());
    }

    /** A subscriber that stays attached, with its own client. */
    private final class Online implements MessageHandler, SubscriptionListener {
        private final Client client;
        private final ByteString topic;
        private final ByteString sub;
        private final boolean consume;
        private final List<String> events = new ArrayList<>();
        private long received;
        private long first;
        private long last;

        Online(Words w) throws Exception {
            client = client(w.is("hub", false), false);
            topic = w.bytes(1);
            sub = w.bytes(2);
            consume = w.is("consume", false);
            client.getSubscriber().addSubscriptionListener(this);
            client.getSubscriber().subscribe(topic, sub, w.subscription(w.is("comeback", true)));
            client.getSubscriber().startDelivery(topic, sub, this);
        }

        @Override
        public synchronized void deliver(ByteString t, ByteString s, Message message, Callback<Void> callback, Object context) {
            received++;
            if (received == 1) {
                first = message.getMsgId().getLocalComponent();
            }
            last = message.getMsgId().getLocalComponent();
            if (consume) {
                try {
                    client.getSubscriber().consume(topic, sub, message.getMsgId());
                } catch (Exception e) {
                    events.add(e.getClass().getSimpleName());
                }
            }
            callback.operationFinished(context, null);
        }

        @Override
        public synchronized void processEvent(ByteString t, ByteString s, SubscriptionEvent event) {
            events.add(event.toString());
        }

        synchronized String heard() {
            return "received=" + received + " first=" + first + " last=" + last + " events=" + String.join(",", events);
        }

        void release(boolean politely) throws Exception {
            if (politely) {
                client.getSubscriber().stopDelivery(topic, sub);
                client.getSubscriber().closeSubscription(topic, sub);
            }
            client.close();
        }
    }

    // ---- metadata

    private String show(String path) throws Exception {
        List<String> ledgers = new ArrayList<>();
        for (LedgerRange range : LedgerRanges.parseFrom(zk().getData(path + "/ledgers", false, null)).getRangesList()) {
            ledgers.add(range.getLedgerId() + ":"
                    + (range.hasStartSeqIdIncluded() ? Long.toString(range.getStartSeqIdIncluded()) : "-") + ":"
                    + (range.hasEndSeqIdIncluded() ? Long.toString(range.getEndSeqIdIncluded().getLocalComponent()) : "-"));
        }
        List<String> subs = new ArrayList<>();
        List<String> names = new ArrayList<>();
        try {
            names.addAll(zk().getChildren(path + "/subscribers", false));
        } catch (KeeperException.NoNodeException e) {
            // The topic has never had a subscriber.
        }
        names.sort(null);
        for (String name : names) {
            Stat stat = new Stat();
            SubscriptionData data = SubscriptionStateUtils.parseSubscriptionData(
                    zk().getData(path + "/subscribers/" + name, false, stat));
            subs.add(URLEncoder.encode(name, StandardCharsets.UTF_8) + ":" + data.getState().getMsgId().getLocalComponent()
                    + ":" + stat.getVersion() + ":" + stat.getMtime());
        }
        return "ledgers=" + String.join(",", ledgers) + " subs=" + String.join(",", subs);
    }
}
