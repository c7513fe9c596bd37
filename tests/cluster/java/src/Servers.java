import java.io.File;
import org.apache.rocketmq.broker.BrokerStartup;
import org.apache.rocketmq.namesrv.NamesrvStartup;

/** Runs a name server, a broker or both, depending on the files in the working directory. */
public final class Servers {
    public static void main(String[] arguments) throws Exception {
        if (new File("namesrv.conf").exists()) {
            NamesrvStartup.main(new String[] {"-c", "namesrv.conf"});
        }
        if (new File("broker.conf").exists()) {
            BrokerStartup.main(new String[] {"-c", "broker.conf"});
        }
        new File("ready").createNewFile();
        // Standard input ends if the test is killed.
        System.in.read();
        Runtime.getRuntime().halt(1);
    }
}
