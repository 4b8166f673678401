"""A test that mypy runs. Strict mode reports an unused ignore comment, so each marked line must be that error."""

from typing_extensions import assert_type

from fanfold import Enqueued, Tasks


async def check(tasks: Tasks) -> None:
    @tasks.task(queue="emails")
    def send(to: str, subject: str = "Welcome") -> int:
        return 1

    @tasks.remote(queue="images")
    def resize(width: int) -> None: ...

    @tasks.task(queue="pages")
    async def fetch(url: str) -> str:
        return url

    assert_type(send("a"), int)
    assert_type(await fetch("a"), str)
    assert_type(send.using(delay=60, key="a").enqueue(to="a"), Enqueued[int])
    assert_type(await send.enqueue_async("a", subject="b"), Enqueued[int])
    assert_type(send.enqueue("a").result(timeout=30), int)
    assert_type(fetch.from_ref("pages:0:0").result(), str)
    assert_type(await fetch.enqueue("a").result_async(), str)
    assert_type(await tasks.enqueue_batch([send.prepare("a")])[0].result_async(), int)
    tasks.enqueue_batch([send.prepare("a"), resize.prepare(1)])
    tasks.declare_schedule("daily", send.prepare("a"), every=86400)

    send(1)  # type: ignore[arg-type]
    send.enqueue()  # type: ignore[call-arg]
    send.enqueue(to=1)  # type: ignore[arg-type]
    send.enqueue(to="a", cc="b")  # type: ignore[call-arg]
    send.using(delay=60).enqueue(to=1)  # type: ignore[arg-type]
    send.using(delay="soon")  # type: ignore[arg-type]
    send.prepare(to=1)  # type: ignore[arg-type]
    send.enqueue_tx(object(), to=1)  # type: ignore[arg-type]
    await send.enqueue_tx_async(object(), to=1)  # type: ignore[arg-type]
    await fetch.enqueue_async(url=1)  # type: ignore[arg-type]
    resize.enqueue(width="1")  # type: ignore[arg-type]
    tasks.enqueue_batch([send("a")])  # type: ignore[arg-type]
