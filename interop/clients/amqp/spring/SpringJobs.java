import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.logging.Level;
import java.util.logging.Logger;
import org.springframework.amqp.AmqpRejectAndDontRequeueException;
import org.springframework.amqp.core.BindingBuilder;
import org.springframework.amqp.core.Declarables;
import org.springframework.amqp.core.DirectExchange;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.core.Queue;
import org.springframework.amqp.core.QueueBuilder;
import org.springframework.amqp.rabbit.annotation.EnableRabbit;
import org.springframework.amqp.rabbit.annotation.Exchange;
import org.springframework.amqp.rabbit.annotation.QueueBinding;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.config.DirectRabbitListenerContainerFactory;
import org.springframework.amqp.rabbit.config.SimpleRabbitListenerContainerFactory;
import org.springframework.amqp.rabbit.connection.CachingConnectionFactory;
import org.springframework.amqp.rabbit.connection.ConnectionFactory;
import org.springframework.amqp.rabbit.connection.CorrelationData;
import org.springframework.amqp.rabbit.core.RabbitAdmin;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** SpringJobs URL: an application of Spring AMQP. It prints "ok NAME" or "FAIL NAME: why" for each job. */
@Configuration
@EnableRabbit
public class SpringJobs {
    private static final int PATIENCE_SECONDS = 60;
    private static final BlockingQueue<Object> DONE = new LinkedBlockingQueue<>();
    private static String url;
    private static boolean failed;

    @Bean
    CachingConnectionFactory connectionFactory() {
        return connect(CachingConnectionFactory.ConfirmType.CORRELATED);
    }

    private static CachingConnectionFactory connect(CachingConnectionFactory.ConfirmType confirms) {
        var factory = new CachingConnectionFactory();
        factory.setUri(url);
        factory.setPublisherConfirmType(confirms);
        factory.setPublisherReturns(true);
        return factory;
    }

    @Bean
    RabbitAdmin admin(ConnectionFactory connections) {
        return new RabbitAdmin(connections);
    }

    @Bean
    SimpleRabbitListenerContainerFactory rabbitListenerContainerFactory(ConnectionFactory connections) {
        var factory = new SimpleRabbitListenerContainerFactory();
        factory.setConnectionFactory(connections);
        return factory;
    }

    @Bean
    DirectRabbitListenerContainerFactory direct(ConnectionFactory connections) {
        var factory = new DirectRabbitListenerContainerFactory();
        factory.setConnectionFactory(connections);
        return factory;
    }

    @Bean
    Declarables topology() {
        var orders = new DirectExchange("spring.orders");
        var work = QueueBuilder.durable("spring.work").deadLetterExchange("").deadLetterRoutingKey("spring.wait").build();
        var wait = QueueBuilder.durable("spring.wait").ttl(100).deadLetterExchange("spring.orders").deadLetterRoutingKey("new").build();
        return new Declarables(orders, work, wait, BindingBuilder.bind(work).to(orders).with("new"),
                new Queue("spring.upper"), new Queue("spring.polled"));
    }

    @RabbitListener(queues = "spring.upper", concurrency = "2")
    String upper(String text) {
        return text.toUpperCase();
    }

    /** Rejects an order until it has failed three times. */
    @RabbitListener(queues = "spring.work", containerFactory = "direct")
    void work(Message order) {
        List<Map<String, ?>> deaths = order.getMessageProperties().getXDeathHeader();
        if (deaths == null || (Long) deaths.get(0).get("count") < 3) {
            throw new AmqpRejectAndDontRequeueException("as it was asked to");
        }
        DONE.add(deaths.stream().map(d -> d.get("queue") + " " + d.get("reason") + " " + d.get("count")).toList());
    }

    @RabbitListener(bindings = @QueueBinding(value = @org.springframework.amqp.rabbit.annotation.Queue,
            exchange = @Exchange(value = "spring.events", type = "topic"), key = "user.*"))
    void event(String text) {
        DONE.add(text);
    }

    private interface Job {
        void run() throws Exception;
    }

    private static void check(String name, Job job) {
        try {
            job.run();
            System.out.println("ok " + name);
        } catch (Exception e) {
            e.printStackTrace();
            System.out.println("FAIL " + name + ": " + e);
            failed = true;
        }
    }

    private static void equal(Object want, Object got) {
        if (!Objects.equals(want, got)) {
            throw new IllegalStateException("want " + want + ", got " + got);
        }
    }

    private static RabbitTemplate template(ConnectionFactory connections) {
        var template = new RabbitTemplate(connections);
        template.setReplyTimeout(PATIENCE_SECONDS * 1000L);
        return template;
    }

    public static void main(String[] args) {
        url = args[0];
        Logger log = Logger.getLogger("");
        log.setLevel(Level.SEVERE); // listeners fail on purpose
        try (var context = new AnnotationConfigApplicationContext(SpringJobs.class)) {
            ConnectionFactory connections = context.getBean(ConnectionFactory.class);
            RabbitAdmin admin = context.getBean(RabbitAdmin.class);
            check("request and reply by direct reply-to", () -> {
                var template = template(connections);
                for (int i = 0; i < 50; i++) {
                    equal("CALL " + i, template.convertSendAndReceive("spring.upper", "call " + i));
                }
                template.stop();
            });
            check("request and reply by temporary queues", () -> {
                var template = template(connections);
                template.setUseTemporaryReplyQueues(true);
                for (int i = 0; i < 5; i++) {
                    equal("CALL " + i, template.convertSendAndReceive("spring.upper", "call " + i));
                }
            });
            check("retry by dead letters", () -> {
                template(connections).convertAndSend("spring.orders", "new", "order");
                equal(List.of("spring.wait expired 3", "spring.work rejected 3"), DONE.poll(PATIENCE_SECONDS, TimeUnit.SECONDS));
            });
            check("an anonymous queue", () -> {
                template(connections).convertAndSend("spring.events", "user.created", "ada");
                equal("ada", DONE.poll(PATIENCE_SECONDS, TimeUnit.SECONDS));
            });
            check("confirms and returns", () -> confirmsAndReturns(template(connections)));
            check("transactions", SpringJobs::transactions);
            check("a listener declares its deleted queue again", () -> {
                equal(null, admin.getQueueInfo("spring.none"));
                equal(true, admin.deleteQueue("spring.upper"));
                var template = template(connections);
                template.setReplyTimeout(500);
                Object reply = null;
                for (int i = 0; reply == null && i < 2 * PATIENCE_SECONDS; i++) {
                    reply = template.convertSendAndReceive("spring.upper", "back");
                }
                template.stop();
                equal("BACK", reply);
            });
        }
        System.exit(failed ? 1 : 0);
    }

    private static void confirmsAndReturns(RabbitTemplate template) throws Exception {
        template.setMandatory(true);
        var routed = new CorrelationData();
        var lost = new CorrelationData();
        template.convertAndSend("", "spring.polled", "routed", routed);
        template.convertAndSend("spring.orders", "nowhere", "lost", lost);
        for (var sent : List.of(routed, lost)) {
            equal(true, sent.getFuture().get(PATIENCE_SECONDS, TimeUnit.SECONDS).ack());
        }
        equal(null, routed.getReturned());
        equal("NO_ROUTE", lost.getReturned().getReplyText());
        equal("routed", template.receiveAndConvert("spring.polled", PATIENCE_SECONDS * 1000L));
    }

    private static void transactions() {
        var connections = connect(CachingConnectionFactory.ConfirmType.NONE);
        var template = template(connections);
        template.setChannelTransacted(true);
        template.execute(channel -> {
            channel.basicPublish("", "spring.polled", null, "rolled back".getBytes());
            channel.txRollback();
            return null;
        });
        template.convertAndSend("spring.polled", "committed");
        var got = new ArrayList<String>();
        for (Message m; (m = template.receive("spring.polled")) != null; ) {
            got.add(new String(m.getBody()));
        }
        connections.destroy();
        equal(List.of("committed"), got);
    }
}
