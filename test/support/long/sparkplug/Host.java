import java.lang.reflect.Proxy;
import java.util.List;
import org.eclipse.tahu.host.HostApplication;
import org.eclipse.tahu.host.api.MultiHostApplicationEventHandler;
import org.eclipse.tahu.message.SparkplugBPayloadDecoder;
import org.eclipse.tahu.message.model.Metric;
import org.eclipse.tahu.message.model.SparkplugDescriptor;
import org.eclipse.tahu.model.MqttServerDefinition;
import org.eclipse.tahu.mqtt.MqttClientId;
import org.eclipse.tahu.mqtt.MqttServerName;
import org.eclipse.tahu.mqtt.MqttServerUrl;
import org.slf4j.LoggerFactory;

/**
 * Runs Eclipse Tahu as the primary host of the broker whose URL is the argument, until its input ends. It prints a line for
 * each completed birth and death, and for each metric of a data message.
 */
public class Host {
  public static void main(String[] arguments) throws Exception {
    ((ch.qos.logback.classic.Logger) LoggerFactory.getLogger("ROOT")).setLevel(ch.qos.logback.classic.Level.WARN);
    var type = MultiHostApplicationEventHandler.class;
    var handler = Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, (proxy, method, values) -> {
      String event = method.getName();
      if (!event.equals("onDataMetric") && !event.matches(".*(Birth|Death)Complete")) return null;
      var line = new StringBuilder(event);
      for (Object value : values) {
        if (value instanceof SparkplugDescriptor source) line.append(' ').append(source.getDescriptorString());
        if (value instanceof Metric metric) line.append(' ').append(metric.getName()).append('=').append(metric.getValue());
      }
      System.out.println(line);
      return null;
    });
    var server = new MqttServerDefinition(
        new MqttServerName("broker"), new MqttClientId("tahu", false), new MqttServerUrl(arguments[0]), null, null, 30, null);
    var host = new HostApplication(
        type.cast(handler), "scada", List.of("spBv1.0/#"), List.of(server), null, new SparkplugBPayloadDecoder(), true);
    host.start(true);
    System.in.readAllBytes();
    System.exit(0);
  }
}
