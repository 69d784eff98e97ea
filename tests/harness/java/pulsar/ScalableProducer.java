import org.apache.pulsar.client.api.v5.PulsarClient;
import org.apache.pulsar.client.api.v5.schema.Schema;

/** Publishes to a scalable topic. Arguments: service URL, topic, number of messages. */
public final class ScalableProducer {
    public static void main(String[] args) {
        try (var client = PulsarClient.builder().serviceUrl(args[0]).build();
                var producer = client.newProducer(Schema.string()).topic(args[1]).create()) {
            for (int i = 0; i < Integer.parseInt(args[2]); i++) {
                producer.newMessage().key("key-" + i).value("message " + i).send();
            }
        } catch (Exception e) {
            e.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }
}
