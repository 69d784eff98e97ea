import com.google.protobuf.ByteString;
import java.io.IOException;
import org.apache.commons.configuration.Configuration;
import org.apache.hedwig.filter.MessageFilterBase;
import org.apache.hedwig.filter.ServerMessageFilter;
import org.apache.hedwig.protocol.PubSubProtocol.SubscriptionPreferences;

/** A hub-side filter that needs no set-up. */
public abstract class StatelessFilter implements ServerMessageFilter {
    @Override
    public ServerMessageFilter initialize(Configuration configuration) throws IOException {
        return this;
    }

    @Override
    public void uninitialize() {
    }

    @Override
    public MessageFilterBase setSubscriptionPreferences(ByteString topic, ByteString subscriber, SubscriptionPreferences prefs) {
        return this;
    }
}
