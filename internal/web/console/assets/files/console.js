// What all pages do: refresh, dialogs, messages, times, selections and copying. The server writes all
// HTML. Nothing here parses what users have stored.
"use strict";

/** The zone in which times are shown: UTC, or that of the browser. */
const zone = {
  local: document.cookie.split("; ").some((c) => c.startsWith("fanfold-zone=")),

  /** Notes the choice in a cookie, because the server reads the times that are typed. */
  choose(local) {
    this.local = local;
    const name = `${Intl.DateTimeFormat().resolvedOptions().timeZone}|${-new Date().getTimezoneOffset()}`;
    document.cookie = `fanfold-zone=${name}; path=${document.body.dataset.root}; samesite=lax; max-age=${local ? 365 * 86400 : 0}`;
  },

  /** Returns a time like 2026-01-31 12:00:00.000 UTC or 2026-01-31 13:00:00.000 +01:00. */
  format(ms) {
    const minutes = this.local ? -new Date(ms).getTimezoneOffset() : 0;
    const two = (n) => String(Math.floor(n)).padStart(2, "0");
    const name = this.local ? `${minutes < 0 ? "-" : "+"}${two(Math.abs(minutes) / 60)}:${two(Math.abs(minutes) % 60)}` : "UTC";
    return new Date(ms + minutes * 60000).toISOString().replace("T", " ").replace("Z", ` ${name}`);
  },
};

(() => {
  const REFRESH_MS = 5000;
  // A part rests this many times as long as its last refresh took. So a page that is open takes less
  // than 2 % of a core, however large the cluster is.
  const REST = 70;
  const LONGEST_MS = 600000;
  const OLD_MS = 30000;
  const ANSWER_WITHIN_MS = 10000;

  const one = (selector) => document.querySelector(selector);
  const all = (selector) => [...document.querySelectorAll(selector)];
  const setText = (element, text) => {
    if (element.textContent !== text) element.textContent = text;
  };

  // Messages

  let toastTimer;
  function toast(text, tone = "ok") {
    const element = one("#toast");
    element.className = `notice ${tone}`;
    element.textContent = text;
    clearTimeout(toastTimer);
    toastTimer = setTimeout(() => (element.textContent = ""), tone === "ok" ? 7000 : 15000);
  }

  function showError(source, text) {
    const place = source?.closest("form, dialog")?.querySelector("[data-error]");
    if (place) place.textContent = text;
    else toast(text, "bad");
  }

  /** Follows the end of a session. A reload would go on as the anonymous user, where there is one. */
  const signInAgain = () => location.assign(`${document.body.dataset.root}signin?next=${encodeURIComponent(location.pathname + location.search)}`);

  // Refresh

  /** For each live element: when its content came, when it is due, and why its last refresh failed. */
  const parts = new WeakMap();
  function partOf(element) {
    if (!parts.has(element)) {
      const empty = "load" in element.dataset;
      parts.set(element, { at: Date.now(), due: empty ? 0 : Date.now() + pauseOf(element), empty });
    }
    return parts.get(element);
  }
  const pauseOf = (element) => Number(element.dataset.every ?? REFRESH_MS);

  async function refresh(element) {
    const part = partOf(element);
    part.request?.abort();
    const request = (part.request = new AbortController());
    const began = Date.now();
    // A slow answer may still come. Until then the page says that its figures are old.
    const slow = setTimeout(() => (part.failure = "The broker is not responding."), ANSWER_WITHIN_MS);
    try {
      const answer = await fetch(element.dataset.live || location.href, { headers: { "HX-Request": "true" }, signal: request.signal });
      const text = await answer.text();
      part.due = Date.now() + ("every" in element.dataset ? pauseOf(element) : Math.min(Math.max(REFRESH_MS, REST * (Date.now() - began)), LONGEST_MS));
      if (answer.status === 401) return signInAgain();
      if (!answer.ok) {
        const why = answer.headers.has("Fanfold-Error") ? text : `The broker is not responding (HTTP ${answer.status}).`;
        if (part.empty) element.replaceChildren(Object.assign(document.createElement("p"), { className: "notice", textContent: why }));
        part.failure = part.empty ? "" : why;
        part.due = answer.status < 500 && part.empty ? Infinity : Date.now() + REFRESH_MS;
        return;
      }
      Object.assign(part, { at: Date.now(), failure: "", empty: false });
      if (element.isConnected) await htmx.swap({ text, target: element, sourceElement: element, swap: "innerMorph settle:0ms" });
      if ("once" in element.dataset) part.due = Infinity;
      if (answer.headers.has("Fanfold-Finished")) {
        part.due = Infinity;
        refreshPage();
      }
    } catch {
      if (!request.signal.aborted) Object.assign(part, { failure: "The broker is not responding.", due: Date.now() + 2000 });
    } finally {
      clearTimeout(slow);
      if (part.request === request) part.request = null;
      showAge();
    }
  }

  function refreshPage() {
    for (const element of [one("main"), ...all("main [data-live]:not([data-once])")]) refresh(element);
  }

  function refreshDue() {
    if (document.hidden) return;
    for (const element of all("[data-live]")) {
      const part = partOf(element);
      if (!part.request && part.due <= Date.now()) refresh(element);
    }
    showAge();
  }

  function ageOf(part) {
    const seconds = Math.round((Date.now() - part.at) / 1000);
    return seconds < 120 ? `${seconds} seconds` : `${Math.round(seconds / 60)} minutes`;
  }

  function showAge() {
    for (const element of all("[data-live]")) {
      const part = partOf(element);
      const resting = !part.failure && part.due > Date.now() && part.due < Infinity && Date.now() - part.at > OLD_MS;
      if (resting) element.dataset.old = ageOf(part);
      else element.removeAttribute("data-old");
    }
    const failed = all("main, [data-live]").map(partOf).find((part) => part.failure);
    document.body.classList.toggle("stale", Boolean(failed));
    setText(one("#stale"), failed ? `${failed.failure} These figures are from ${zone.format(failed.at).replace(/\.\d+/, "")}.` : "");
    if (!failed) return one("#stale").removeAttribute("data-age");
    // The age is no text of the element, so a screen reader does not read out each second.
    one("#stale").dataset.age = ageOf(failed);
  }

  // What follows each change of the page

  function update() {
    for (const time of all("time[datetime]")) {
      const ms = Date.parse(time.dateTime);
      if (Number.isNaN(ms)) continue;
      if ("age" in time.dataset) time.title = zone.format(ms);
      else setText(time, zone.format(ms));
    }
    for (const box of all("[data-select-all]")) {
      const boxes = boxesOf(box.dataset.selectAll);
      const ticked = boxes.filter((b) => b.checked).length;
      box.checked = ticked > 0 && ticked === boxes.length;
      box.indeterminate = ticked > 0 && !box.checked;
    }
    for (const button of all("[data-needs-selection]")) button.disabled = !boxesOf(button.dataset.needsSelection).some((b) => b.checked);
    // A keyboard can scroll only what can have the focus.
    for (const table of all(".table")) if (table.scrollWidth > table.clientWidth) table.tabIndex = 0;
    document.dispatchEvent(new Event("console:update"));
    refreshDue();
  }
  const boxesOf = (name) => all("input[type=checkbox]").filter((box) => box.name === name);

  // Requests of htmx

  document.addEventListener("htmx:after:request", (event) => {
    const { response, text, sourceElement } = event.detail.ctx;
    const next = response.headers.get("Fanfold-Done");
    if (response.status < 400 && !next) return;
    event.preventDefault();
    if (response.status === 401) return signInAgain();
    if (!next) return showError(sourceElement, response.headers.has("Fanfold-Error") ? text : `The broker is not responding (HTTP ${response.status}).`);
    one("#dialog").close();
    if (next === "here") {
      toast(text);
      return refreshPage();
    }
    sessionStorage.setItem("fanfold-message", text);
    location.assign(next);
  });

  document.addEventListener("htmx:error", (event) => {
    const ctx = event.detail.ctx;
    showError(ctx?.sourceElement, `The broker is not responding.${ctx?.request?.method === "POST" ? " The change may or may not have been made." : ""}`);
  });

  document.addEventListener("htmx:after:swap", (event) => {
    const dialog = one("#dialog");
    if (event.detail.ctx.target === dialog) {
      if (!dialog.open) dialog.showModal();
      else (dialog.querySelector("[autofocus]") ?? dialog.querySelector("button"))?.focus();
    }
    update();
  });

  // What people do

  async function copy(button) {
    try {
      let text = button.dataset.copy && one(button.dataset.copy).textContent;
      if (button.dataset.copyUrl) {
        const answer = await fetch(button.dataset.copyUrl, { headers: { "HX-Request": "true" } });
        text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(await answer.arrayBuffer());
        if (!answer.ok) return toast(text, "bad");
      }
      if (navigator.clipboard) await navigator.clipboard.writeText(text);
      else if (!copyWithoutHTTPS(text)) throw new Error("the browser does not allow it");
      toast("Copied.");
    } catch (error) {
      toast(`Nothing was copied: ${error.message}`, "bad");
    }
  }

  function copyWithoutHTTPS(text) {
    const fill = (event) => {
      event.clipboardData.setData("text/plain", text);
      event.preventDefault();
    };
    document.addEventListener("copy", fill, { once: true });
    return document.execCommand("copy");
  }

  // After the first click of a double click, another button may be under the pointer: Resume after Pause.
  let buttonClicked = false;
  document.addEventListener("click", (event) => {
    if (event.detail <= 1) buttonClicked = Boolean(event.target.closest("button"));
    else if (buttonClicked) {
      event.preventDefault();
      event.stopPropagation();
    }
  }, { capture: true });

  // The same error after a second try must not look like no answer.
  document.addEventListener("submit", ({ target }) => target.querySelector("[data-error]")?.replaceChildren(), { capture: true });

  document.addEventListener("click", (event) => {
    if (event.target.closest("[data-close]")) one("#dialog").close();
    const button = event.target.closest("[data-copy], [data-copy-url]");
    if (button) copy(button);
  });

  document.addEventListener("change", ({ target }) => {
    if (target.id === "zone") zone.choose(target.value === "local");
    if (target.dataset.selectAll) for (const box of boxesOf(target.dataset.selectAll)) box.checked = target.checked;
    update();
  });

  // A filter works while one types, and is kept in the URL.
  let filterTimer;
  document.addEventListener("input", ({ target }) => {
    const form = target.closest("form[data-filter]");
    if (!form) return;
    clearTimeout(filterTimer);
    filterTimer = setTimeout(() => {
      const query = new URLSearchParams([...new FormData(form)].filter(([, value]) => value !== ""));
      history.replaceState(null, "", `${location.pathname}${query.size ? "?" : ""}${query}`);
      refresh(one("main"));
    }, 250);
  });

  document.addEventListener("DOMContentLoaded", () => {
    if (zone.local) zone.choose(true); // the browser may be in another zone now
    one("#zone").value = zone.local ? "local" : "utc";
    one("#dialog").addEventListener("close", ({ target }) => target.open || target.replaceChildren());
    const message = sessionStorage.getItem("fanfold-message");
    sessionStorage.removeItem("fanfold-message");
    if (message) toast(message);
    // On a phone, the current tab may be out of sight.
    for (const tab of all(".tabs [aria-current]")) tab.parentElement.scrollLeft = tab.offsetLeft - tab.parentElement.clientWidth / 2;
    partOf(one("main"));
    update();
    setInterval(refreshDue, 250);
  });
})();
