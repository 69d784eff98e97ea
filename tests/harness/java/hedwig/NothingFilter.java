import org.apache.hedwig.protocol.PubSubProtocol.Message;

/** A filter that lets nothing through. */
public final class NothingFilter extends StatelessFilter {
    @Override
    public boolean testMessage(Message message) {
        return false;
    }
}
