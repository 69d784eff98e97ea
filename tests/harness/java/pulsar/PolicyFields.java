import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.TreeSet;
import org.apache.pulsar.broker.ServiceConfiguration;
import org.apache.pulsar.common.configuration.FieldContext;
import org.apache.pulsar.common.util.ObjectMapperFactory;

/** Prints a release's stock broker settings, and the fields and stock JSON of the named policy classes. */
public class PolicyFields {
    public static void main(String[] classes) throws Exception {
        var settings = new TreeMap<String, String>();
        var stock = new ServiceConfiguration();
        for (Field field : ServiceConfiguration.class.getDeclaredFields()) {
            if (field.isAnnotationPresent(FieldContext.class)) {
                field.setAccessible(true);
                settings.put(field.getName(), Objects.toString(field.get(stock), ""));
            }
        }
        var all = new TreeMap<String, Object>(Map.of("broker", settings));
        for (String name : classes) {
            Class<?> type = Class.forName("org.apache.pulsar.common.policies.data." + name);
            var fields = new TreeSet<String>();
            for (Class<?> level = type; level != null; level = level.getSuperclass()) {
                for (Field field : level.getDeclaredFields()) {
                    if (!Modifier.isStatic(field.getModifiers())) {
                        fields.add(field.getName());
                    }
                }
            }
            all.put(name, Map.of("fields", fields, "stock", type.getConstructor().newInstance()));
        }
        System.out.println(ObjectMapperFactory.create().writeValueAsString(all));
    }
}
