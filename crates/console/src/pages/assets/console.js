// Adds to pages that are whole without it: acts as they happen, and questions before buttons.
"use strict";
(() => {
  // The list of ticks was sent.
  let sent = false;

  document.addEventListener("submit", (event) => {
    const form = event.target;
    const asks = form.dataset.confirm;
    if (asks && !window.confirm(asks)) {
      event.preventDefault();
      return;
    }
    // Pressed twice is sent once. Not before the browser has taken down which button it was.
    setTimeout(() => [...form.elements].filter((field) => field.type === "submit").forEach((button) => { button.disabled = true; }));
  });
  // A page that the browser kept is not one that was just sent.
  window.addEventListener("pageshow", (event) => {
    if (!event.persisted) return;
    sent = false;
    document.querySelectorAll("button").forEach((button) => { button.disabled = false; });
  });

  // Ticks go with every button of the list; whoever leaves by another way is asked.
  const ticks = [...document.querySelectorAll("input[name=ticked]")];
  if (ticks.length > 1) {
    const place = document.querySelector("[data-ticks]");
    for (const [label, checked] of [["Tick all of this page", true], ["Untick all of this page", false]]) {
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

  const said = document.querySelector("[data-said]");
  const watch = (address, what) => {
    const source = new EventSource(address);
    source.addEventListener("open", () => { said.textContent = what; });
    source.addEventListener("error", () => { said.textContent = "Not live at the moment; trying again."; });
    window.addEventListener("pagehide", () => source.close());
    return source;
  };
  // What the server made and escaped, from this origin alone. Not under the fingers of somebody who goes through it by keyboard.
  const follow = (source, name, place) => source.addEventListener(name, (event) => {
    if (place && !place.contains(document.activeElement)) place.innerHTML = event.data;
  });
  const recovery = document.querySelector("[data-recovery]");
  if (recovery && window.EventSource) {
    follow(watch("/live/recovery", "Live: how far it is appears by itself."), "recovery", recovery);
  }

  const rows = document.querySelector("tbody[data-live]");
  if (!rows || !window.EventSource) return;
  const most = Number(rows.dataset.live);
  const source = watch("/live", "Live: new acts appear by themselves.");
  follow(source, "approved", document.querySelector("[data-approved]"));
  follow(source, "record", document.querySelector("[data-record]"));
  source.addEventListener("missed", () => { said.textContent = "More happened than could be shown; load the page again."; });
  source.addEventListener("act", (event) => {
    const made = document.createElement("template");
    // A row that the server made and escaped, from this origin alone.
    made.innerHTML = event.data;
    const row = made.content.querySelector("tr");
    if (!row) return;
    document.getElementById(row.id)?.remove();
    document.querySelector("[data-nothing]")?.remove();
    row.classList.add("new");
    setTimeout(() => row.classList.remove("new"), 3000);
    rows.prepend(row);
    while (rows.rows.length > most) rows.rows[rows.rows.length - 1].remove();
  });
})();
