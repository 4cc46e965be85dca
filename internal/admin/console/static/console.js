// The pages work without this script. It refreshes the elements marked data-live, shows local times, and enables the buttons
// that copy or select. It also shows that a form is being sent.
// A page on which the console is expected to stop explains that in the attribute data-expected.

const every = 2000; // minimum time between fetches, in ms
const pause = document.getElementById("pause");
const stale = document.getElementById("stale");
const live = [...document.querySelectorAll("[data-live]")];
const retry = document.querySelector("[data-retry]");
let fresh = new Date();
let sending = null; // the form whose response has not arrived

// fetchPage resolves with the request once it has finished. The browser parses the response, so no text becomes markup here.
function fetchPage() {
  return new Promise((resolve) => {
    const request = new XMLHttpRequest();
    request.open("GET", location.href);
    request.setRequestHeader("Ashlar-Refresh", "1");
    request.responseType = "document";
    request.timeout = 15000;
    request.onloadend = () => resolve(request);
    request.send();
  });
}

// label gives each cell the heading of its column, for the narrow layout.
function label(page) {
  for (const cell of page.querySelectorAll("table:not(.brief) td")) {
    const heading = cell.closest("table").tHead.rows[0].cells[cell.cellIndex];
    cell.dataset.label = heading.querySelector(".unseen") ? "" : heading.textContent;
  }
}

const zoneNames = new Intl.DateTimeFormat("en", { timeZoneName: "short" });

// localTime returns a time in the console's format, in the browser's time zone.
function localTime(date) {
  const clock = new Date(date - date.getTimezoneOffset() * 60000).toISOString().slice(0, 19).replace("T", " ");
  return `${clock} ${zoneNames.formatToParts(date).find((part) => part.type === "timeZoneName").value}`;
}

// localize converts the times of a page. The tooltip keeps UTC, which logs and the command line use.
function localize(page) {
  for (const time of page.querySelectorAll("time")) {
    const date = new Date(time.dateTime);
    if (isNaN(date)) continue; // beyond the year 9999
    time.title = time.textContent;
    time.textContent = localTime(date);
  }
}

// update patches node to match next. Nodes that remain keep their focus, selection and scroll position.
function update(node, next) {
  if (node.nodeName !== next.nodeName || node.dataset?.key !== next.dataset?.key) {
    node.replaceWith(document.importNode(next, true));
    return;
  }
  if (node.nodeType !== Node.ELEMENT_NODE) {
    if (node.nodeValue !== next.nodeValue) node.nodeValue = next.nodeValue;
    return;
  }
  if (node.nodeName === "DETAILS") next.open = node.open; // the visitor's choice
  for (const name of node.getAttributeNames()) {
    if (!next.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
  const have = [...node.childNodes];
  next.childNodes.forEach((child, i) => (i < have.length ? update(have[i], child) : node.append(document.importNode(child, true))));
  have.slice(next.childNodes.length).forEach((child) => child.remove());
}

async function refresh() {
  const request = await fetchPage();
  if (sending) return;
  const page = request.response;
  const signedOut = page && new URL(request.responseURL).pathname !== location.pathname;
  if (signedOut || (retry && request.status === 200)) {
    location.replace(signedOut ? request.responseURL : location.href.split("#")[0]);
    return;
  }
  if (retry) return;
  const ok = request.status === 200;
  if (ok) {
    fresh = new Date();
    label(page);
    localize(page);
    const picked = new Set([...document.querySelectorAll("[data-pick]:checked")].map((box) => box.value));
    for (const part of live) {
      const next = page.getElementById(part.id);
      if (next) update(part, next);
      else if (part.dataset.live === "required") location.replace(location.href); // the rest of the page is outdated too
    }
    // Rows may have moved, and a selection belongs to the value, not to the position.
    document.querySelectorAll("[data-pick]").forEach((box) => (box.checked = picked.has(box.value)));
  } else if (stale.hidden) {
    const expected = document.querySelector("[data-expected]")?.dataset.expected;
    const why = expected ?? page?.querySelector("#trouble .note")?.textContent ?? "The console is not responding.";
    stale.className = expected ? "notice warning" : "notice critical";
    stale.textContent = `This page was last updated at ${localTime(fresh)}. ${why}`;
  }
  stale.hidden = ok;
  document.body.classList.toggle("stale", !ok);
}

// A page that is slow to render is fetched less often, to limit the load on the metaserver.
async function poll() {
  const began = performance.now();
  if (!document.hidden && pause.getAttribute("aria-pressed") !== "true") await refresh();
  setTimeout(poll, stale.hidden && !retry ? Math.min(Math.max(every, 5 * (performance.now() - began)), 5 * every) : every);
}

label(document);
localize(document);
if (document.querySelector("main [data-live]") || retry) {
  pause.hidden = false;
  pause.addEventListener("click", () => pause.setAttribute("aria-pressed", pause.getAttribute("aria-pressed") !== "true"));
  setTimeout(poll, every);
}

// A button with data-repeat asks for the progress of its form's work.
const repeat = document.querySelector("[data-repeat]");
if (repeat) setTimeout(() => repeat.click(), every);

// copy puts the text of an element on the clipboard, and reports whether that worked. Without a secure context there is
// no navigator.clipboard, so it selects the text and copies the selection.
async function copy(source) {
  // A line feed would run a single command as soon as it is pasted.
  const text = source.textContent + (source.textContent.includes("\n") ? "\n" : "");
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    const fill = (event) => {
      event.clipboardData.setData("text/plain", text);
      event.preventDefault();
    };
    getSelection().selectAllChildren(source);
    document.addEventListener("copy", fill);
    const done = document.execCommand("copy");
    document.removeEventListener("copy", fill);
    return done;
  }
}

// A button with data-copy names its source, or is inside it. A refresh can add such buttons.
const copied = document.getElementById("copied");
let copiedTimer;
document.body.classList.add("scripted");
document.addEventListener("click", async (event) => {
  const button = event.target.closest("[data-copy]");
  if (!button) return;
  const done = await copy(document.getElementById(button.dataset.copy) ?? button.closest("code"));
  copied.textContent = done ? "Copied" : "Selected: copy it with the keyboard";
  clearTimeout(copiedTimer);
  copiedTimer = setTimeout(() => (copied.textContent = ""), 3000);
});

// setSending marks the form that is being sent, or none.
function setSending(form) {
  if (sending) sending.ariaBusy = null;
  if (form) form.ariaBusy = "true";
  sending = form;
  clearTimeout(copiedTimer);
  copied.textContent = form ? "Working…" : "";
}

// A second click would discard the response to the first, which may have a token.
document.addEventListener("submit", (event) => {
  if (!event.target.elements["form-key"] || event.submitter?.formMethod === "get") return;
  if (sending) event.preventDefault();
  else if (!event.defaultPrevented) setSending(event.target);
});
addEventListener("pageshow", () => setSending(null)); // the back button
window.navigation?.addEventListener("navigateerror", () => setSending(null)); // the stop button

// A button with data-select names an element, and selects the check boxes of its main list. If all are selected, it clears them.
document.addEventListener("click", (event) => {
  const id = event.target.closest("[data-select]")?.dataset.select;
  if (!id) return;
  const boxes = [...document.getElementById(id).querySelectorAll("[type=checkbox]:not([data-by-hand], details *)")];
  const checked = boxes.some((box) => !box.checked);
  boxes.forEach((box) => (box.checked = checked));
});
