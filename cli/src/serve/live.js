// Keeps the page of `spanlog serve --http` current. The server renders it; this swaps its parts.
"use strict";

const PERIOD_MS = 1000;
const TIMEOUT_MS = 5000;

let updated = new Date();

// Parts that did not change are kept, and so is one in which the user selects a command.
function replaceParts(page) {
  const selection = getSelection();
  for (const part of page.querySelectorAll("main > [id]")) {
    const old = document.getElementById(part.id);
    const isSelected = !selection.isCollapsed && old.contains(selection.anchorNode);
    const sameLines = old.childElementCount === part.childElementCount;
    if (!old.isEqualNode(part) && !(isSelected && sameLines && part.id === "problems")) {
      const scrolled = old.querySelector(".wide")?.scrollLeft;
      old.replaceWith(part);
      if (scrolled) part.querySelector(".wide")?.scrollTo(scrolled, 0);
    }
  }
  document.title = page.title;
}

async function update() {
  const notice = document.getElementById("disconnected");
  try {
    const response = await fetch(location.pathname, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (!response.ok) throw new Error(response.statusText);
    replaceParts(new DOMParser().parseFromString(await response.text(), "text/html"));
    updated = new Date();
    notice.hidden = true;
  } catch {
    notice.textContent =
      `No connection to spanlog serve. This is the state of ${updated.toLocaleString()}.`;
    notice.hidden = false;
    document.title = "no connection - spanlog";
  }
  setTimeout(update, PERIOD_MS);
}

setTimeout(update, PERIOD_MS);
