// Adds live updates and confirmation dialogs. Every page also works without this script.
"use strict";
(() => {
  // Whether the plan's selection form was submitted.
  let sent = false;

  document.addEventListener("submit", (event) => {
    const form = event.target;
    const question = form.dataset.confirm;
    if (question && !window.confirm(question)) {
      event.preventDefault();
      return;
    }
    // Prevent a double submit. Defer, so that the browser still includes the clicked button in the form data.
    const buttons = [...form.elements].filter((field) => field.type === "submit");
    setTimeout(() => buttons.forEach((button) => { button.disabled = true; }));
  });
  // Reset a page that is restored from the back/forward cache.
  window.addEventListener("pageshow", (event) => {
    if (!event.persisted) return;
    sent = false;
    document.querySelectorAll("button").forEach((button) => { button.disabled = false; });
  });

  // The list's buttons save the selection. Warn before the user leaves with unsaved changes in any other way.
  const ticks = [...document.querySelectorAll("input[name=ticked]")];
  if (ticks.length > 1) {
    const place = document.querySelector("[data-ticks]");
    for (const [label, checked] of [["Select all on this page", true], ["Deselect all on this page", false]]) {
      const button = document.createElement("button");
      button.type = "button";
      button.textContent = label;
      button.addEventListener("click", () => ticks.forEach((tick) => { tick.checked = checked; }));
      place?.append(button);
    }
  }

  document.addEventListener("submit", (event) => { if (event.target.id === "ticks") sent = true; });
  window.addEventListener("beforeunload", (event) => {
    if (!sent && ticks.some((tick) => tick.checked !== tick.defaultChecked)) event.preventDefault();
  });

  const status = document.querySelector("[data-said]");
  const watch = (address, what) => {
    const source = new EventSource((document.body.dataset.base ?? "") + address);
    source.addEventListener("open", () => { status.textContent = what; });
    source.addEventListener("error", () => { status.textContent = "Live updates are disconnected; reconnecting."; });
    window.addEventListener("pagehide", () => source.close());
    return source;
  };
  // The HTML is rendered and escaped by this server. Do not replace an element that holds the keyboard focus.
  const follow = (source, name, place) => source.addEventListener(name, (event) => {
    if (place && !place.contains(document.activeElement)) place.innerHTML = event.data;
  });
  const recovery = document.querySelector("[data-recovery]");
  if (recovery && window.EventSource) {
    follow(watch("/live/recovery", "Live: progress updates automatically."), "recovery", recovery);
  }

  const rows = document.querySelector("tbody[data-live]");
  if (!rows || !window.EventSource) return;
  const maxRows = Number(rows.dataset.live);
  const source = watch("/live", "Live: new actions appear automatically.");
  follow(source, "approved", document.querySelector("[data-approved]"));
  follow(source, "record", document.querySelector("[data-record]"));
  source.addEventListener("missed", () => { status.textContent = "Some updates were missed; reload the page."; });
  source.addEventListener("planned", () => { if (document.querySelector("[data-awaits-plan]")) location.reload(); });
  // The latest rows, at the start of each connection. An unchanged table stays, so that it keeps the keyboard focus.
  source.addEventListener("rows", (event) => {
    const template = document.createElement("template");
    template.innerHTML = event.data;
    const latest = [...template.content.querySelectorAll("tr")].slice(0, maxRows);
    const shown = [...rows.rows];
    if (latest.length !== shown.length || latest.some((row, at) => !row.isEqualNode(shown[at]))) {
      rows.replaceChildren(...latest);
    }
  });
  source.addEventListener("act", (event) => {
    const template = document.createElement("template");
    // The row is rendered and escaped by this server.
    template.innerHTML = event.data;
    const row = template.content.querySelector("tr");
    if (!row) return;
    document.getElementById(row.id)?.remove();
    document.querySelector("[data-nothing]")?.remove();
    row.classList.add("new");
    setTimeout(() => row.classList.remove("new"), 3000);
    rows.prepend(row);
    while (rows.rows.length > maxRows) rows.rows[rows.rows.length - 1].remove();
  });
})();
