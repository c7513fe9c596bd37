import org.apache.rocketmq.namesrv.NamesrvStartup;
import org.apache.rocketmq.proxy.ProxyStartup;

/** Runs a name server, a broker and its proxy with the configuration in the working directory. */
public final class Broker {
    public static void main(String[] arguments) {
        NamesrvStartup.main0(new String[] {"-c", "namesrv.conf"});
        ProxyStartup.main(new String[] {"-pm", "local", "-pc", "proxy.json", "-bc", "broker.conf"});
    }
}
