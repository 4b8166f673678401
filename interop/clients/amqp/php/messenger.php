<?php

// Symfony Messenger with delays and retries: messenger.php URL
// Without a URL it only checks that all is installed.

declare(strict_types=1);

use Symfony\Component\DependencyInjection\ServiceLocator;
use Symfony\Component\EventDispatcher\EventDispatcher;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\{AmqpTransport, Connection};
use Symfony\Component\Messenger\EventListener\{SendFailedMessageForRetryListener, StopWorkerOnMessageLimitListener, StopWorkerOnTimeLimitListener};
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\Middleware\HandleMessageMiddleware;
use Symfony\Component\Messenger\Retry\MultiplierRetryStrategy;
use Symfony\Component\Messenger\Stamp\DelayStamp;
use Symfony\Component\Messenger\{Envelope, MessageBus, Worker};

foreach (['DependencyInjection', 'EventDispatcher', 'Messenger', 'Messenger/Bridge/Amqp'] as $component) {
    require_once "Symfony/Component/$component/autoload.php";
}

if ($argc < 2) {
    exit(extension_loaded('amqp') ? 0 : 1);
}

const PATIENCE = 60; // seconds

final class Job
{
    public float $sent;

    public function __construct(public int $delay)
    {
        $this->sent = microtime(true);
    }

    /** In milliseconds. Brokers cut their times to these, so it is rounded up generously. */
    public function age(): float
    {
        return (microtime(true) - $this->sent) * 1000 + 10;
    }
}

/** Sends a job for each delay, and runs a worker for so many deliveries. */
function work(string $dsn, array $delays, float $backoff, int $deliveries, callable $handler): void
{
    $transport = new AmqpTransport(Connection::fromDsn($dsn, ['confirm_timeout' => PATIENCE]));
    foreach ($delays as $delay) {
        $transport->send(new Envelope(new Job($delay), [new DelayStamp($delay)]));
    }
    $events = new EventDispatcher();
    $events->addSubscriber(new StopWorkerOnMessageLimitListener($deliveries));
    $events->addSubscriber(new StopWorkerOnTimeLimitListener(PATIENCE));
    $events->addSubscriber(new SendFailedMessageForRetryListener(
        new ServiceLocator(['jobs' => fn () => $transport]),
        new ServiceLocator(['jobs' => fn () => new MultiplierRetryStrategy(3, 200, $backoff)]),
    ));
    $bus = new MessageBus([new HandleMessageMiddleware(new HandlersLocator([Job::class => [$handler]]))]);
    (new Worker(['jobs' => $transport], $bus, $events))->run(['sleep' => 20000]);
}

function delays(string $dsn): bool
{
    $onTime = [];
    work($dsn, [1500, 500, 0, 500], 1, 4, function (Job $job) use (&$onTime): void {
        $onTime[] = $job->age() >= $job->delay ? $job->delay : -1;
    });
    sort($onTime);

    return $onTime === [0, 500, 500, 1500];
}

/** Each retry publishes the message again with its x-death. */
function retries(string $dsn, float $backoff, int $lastAfter): bool
{
    $ages = [];
    work($dsn, [200], $backoff, 4, function (Job $job) use (&$ages): void {
        $ages[] = $job->age();
        throw new RuntimeException('the job fails');
    });

    return count($ages) === 4 && $ages[3] >= $lastAfter;
}

$status = 0;
foreach ([
    'delays' => delays(...),
    'retries_with_backoff' => fn (string $dsn) => retries($dsn, 2, 1600),
    'retries_through_one_delay_queue' => fn (string $dsn) => retries($dsn, 1, 800),
] as $name => $check) {
    $ok = $check("$argv[1]/%2f/symfony.$name");
    echo $ok ? "ok $name\n" : "FAIL $name: a job is missing, or has come too early\n";
    $status |= (int) !$ok;
}
exit($status);
