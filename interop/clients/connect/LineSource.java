import java.io.BufferedReader;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.source.ExactlyOnceSupport;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

/** A connector that writes the lines of a file to a topic. Its settings are file and topic. */
public final class LineSource extends SourceConnector {
    private Map<String, String> settings;

    @Override
    public void start(Map<String, String> settings) {
        this.settings = settings;
    }

    @Override
    public void stop() {
    }

    @Override
    public Class<? extends Task> taskClass() {
        return Lines.class;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int most) {
        return List.of(settings);
    }

    @Override
    public ConfigDef config() {
        return new ConfigDef()
            .define("file", ConfigDef.Type.STRING, ConfigDef.Importance.HIGH, "the file")
            .define("topic", ConfigDef.Type.STRING, ConfigDef.Importance.HIGH, "the topic");
    }

    @Override
    public ExactlyOnceSupport exactlyOnceSupport(Map<String, String> settings) {
        return ExactlyOnceSupport.SUPPORTED;
    }

    @Override
    public String version() {
        return "1";
    }

    /** Reads on behind the line that was committed last. */
    public static final class Lines extends SourceTask {
        private static final int AT_ONCE = 50;

        private String file, topic;
        private BufferedReader reader;
        private long next;

        @Override
        public void start(Map<String, String> settings) {
            file = settings.get("file");
            topic = settings.get("topic");
            Map<String, Object> committed = context.offsetStorageReader().offset(Map.of("file", file));
            long done = committed == null ? 0 : (Long) committed.get("lines");
            try {
                reader = Files.newBufferedReader(Path.of(file));
                while (next < done && reader.readLine() != null) {
                    next++;
                }
            } catch (IOException e) {
                throw new IllegalStateException("read " + file, e);
            }
        }

        @Override
        public List<SourceRecord> poll() throws InterruptedException {
            List<SourceRecord> records = new ArrayList<>();
            try {
                String line;
                while (records.size() < AT_ONCE && (line = reader.readLine()) != null) {
                    records.add(new SourceRecord(Map.of("file", file), Map.of("lines", ++next), topic, Schema.STRING_SCHEMA, line));
                }
            } catch (IOException e) {
                throw new IllegalStateException("read " + file, e);
            }
            if (records.isEmpty()) {
                Thread.sleep(100); // more lines may come
            }
            return records;
        }

        @Override
        public void stop() {
        }

        @Override
        public String version() {
            return "1";
        }
    }
}
