import org.apache.rocketmq.broker.BrokerStartup;
import org.apache.rocketmq.namesrv.NamesrvStartup;
import org.apache.rocketmq.proxy.ProxyStartup;

/**
 * Runs a name server, a broker and, without --no-proxy, its proxy. Their configuration is in the
 * working directory.
 */
public final class Broker {
    public static void main(String[] arguments) {
        NamesrvStartup.main0(new String[] {"-c", "namesrv.conf"});
        if (arguments.length > 0) {
            BrokerStartup.main(new String[] {"-c", "broker.conf"});
            return;
        }
        ProxyStartup.main(new String[] {"-pm", "local", "-pc", "proxy.json", "-bc", "broker.conf"});
    }
}
