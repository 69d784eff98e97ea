import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.hedwig.protocol.PubSubProtocol.Message;

/**
 * Lets every message through, but pauses the hub just before it writes message 2. The filter creates the file "paused"
 * in the hub's working directory, and resumes when a test deletes it.
 */
public final class PausingFilter extends StatelessFilter {
    @Override
    public boolean testMessage(Message message) {
        if (message.getMsgId().getLocalComponent() == 2) {
            try {
                Path paused = Files.createFile(Path.of("paused"));
                while (Files.exists(paused)) {
                    Thread.sleep(10);
                }
            } catch (IOException | InterruptedException e) {
                throw new IllegalStateException("cannot pause the delivery", e);
            }
        }
        return true;
    }
}
