package spring;

import io.awspring.cloud.sqs.annotation.SqsListener;
import io.awspring.cloud.sqs.operations.SqsTemplate;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/** An application of Spring Cloud AWS. It creates its queues by itself. */
@SpringBootApplication
public class SpringJobs {
    private static final BlockingQueue<String> plain = new LinkedBlockingQueue<>();
    private static final BlockingQueue<String> ordered = new LinkedBlockingQueue<>();

    @SqsListener(value = "spring", pollTimeoutSeconds = "1")
    void work(String job) {
        plain.add(job);
    }

    @SqsListener(value = "spring.fifo", pollTimeoutSeconds = "1")
    void workInOrder(String job) {
        ordered.add(job);
    }

    public static void main(String[] args) throws InterruptedException {
        try (var context = SpringApplication.run(SpringJobs.class, "--spring.cloud.aws.endpoint=" + System.getenv("AWS_ENDPOINT_URL"))) {
            SqsTemplate template = context.getBean(SqsTemplate.class);
            List<String> jobs = List.of("1", "2", "3", "4", "5");
            for (String job : jobs) {
                template.send("spring", job);
                template.send(to -> to.queue("spring.fifo").payload(job).messageGroupId("g"));
            }
            List<String> any = new ArrayList<>();
            List<String> inOrder = new ArrayList<>();
            for (int i = 0; i < jobs.size(); i++) {
                any.add(plain.poll(30, TimeUnit.SECONDS));
                inOrder.add(ordered.poll(30, TimeUnit.SECONDS));
            }
            System.out.println(any.containsAll(jobs) && inOrder.equals(jobs) ? "ok listeners" : "FAIL listeners: " + any + inOrder);
        }
    }
}
