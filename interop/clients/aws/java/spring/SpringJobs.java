package spring;

import io.awspring.cloud.sqs.annotation.SqsListener;
import io.awspring.cloud.sqs.listener.SqsHeaders;
import io.awspring.cloud.sqs.listener.Visibility;
import io.awspring.cloud.sqs.operations.SqsTemplate;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.messaging.support.MessageBuilder;

/** An application of Spring Cloud AWS. It creates its queues by itself. */
@SpringBootApplication
public class SpringJobs {
    private static final BlockingQueue<String> plain = new LinkedBlockingQueue<>();
    private static final BlockingQueue<String> ordered = new LinkedBlockingQueue<>();
    private static final BlockingQueue<String> attempts = new LinkedBlockingQueue<>();
    private static final AtomicBoolean failed = new AtomicBoolean();

    @SqsListener(value = "spring", pollTimeoutSeconds = "1")
    void work(String job) {
        plain.add(job);
    }

    @SqsListener(value = "spring.fifo", pollTimeoutSeconds = "1")
    void workInOrder(String job) {
        ordered.add(job);
    }

    /** Fails once. Spring then skips the rest of the batch, which stays in flight for longer than the test runs. */
    @SqsListener(value = "retry.fifo", pollTimeoutSeconds = "1", messageVisibilitySeconds = "900")
    void retry(String job, Visibility visibility) {
        attempts.add(job);
        if (job.equals("2") && !failed.getAndSet(true)) {
            visibility.changeTo(1);
            throw new IllegalStateException("the first attempt fails");
        }
    }

    private static void checkRetry(SqsTemplate template, List<String> jobs) throws InterruptedException {
        String group = SqsHeaders.MessageSystemAttributes.SQS_MESSAGE_GROUP_ID_HEADER;
        template.sendMany("retry.fifo", jobs.stream().map(job -> MessageBuilder.withPayload(job).setHeader(group, "g").build()).toList());
        List<String> got = new ArrayList<>();
        for (int i = 0; i < 3; i++) {
            got.add(attempts.poll(30, TimeUnit.SECONDS));
        }
        System.out.println(got.equals(List.of("1", "2", "2")) ? "ok FIFO retry" : "FAIL FIFO retry: " + got);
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
            checkRetry(template, jobs);
        }
    }
}
