// Modal dialogs, which are copies of the template in index.html.

import {WRITE_TIMEOUT_MS} from "dashboard/api.js";
import {byId, create} from "dashboard/dom.js";

// After Back, a dialog would offer to change a counter that the page no longer shows. One whose
// action is running stays, because closing it would cancel a change that the user has confirmed.
window.addEventListener("popstate", () => {
  for (const dialog of document.querySelectorAll("dialog:not(:has(.confirm:disabled))")) {
    dialog.close();
  }
});

/**
 * Open a dialog that shows a message, or that asks the user to confirm an action.
 *
 *   title      the heading
 *   text       the message
 *   fields     optional form controls, by their labels
 *   verb       the label of the button that runs the action
 *   action     an optional async function; if it fails, the dialog shows the error. It receives an
 *              AbortSignal, which aborts if the user closes the dialog or leaves the page, or
 *              after a timeout.
 *   onSuccess  an optional function that receives the action's result once the dialog is closed
 */
export function openDialog({title, text, fields = {}, verb = "", action, onSuccess}) {
  const dialog = byId("dialog").content.firstElementChild.cloneNode(true);
  dialog.ariaLabel = title;
  dialog.querySelector("h2").textContent = title;
  dialog.querySelector(".text").textContent = text;
  for (const [label, control] of Object.entries(fields)) {
    dialog.querySelector(".fields").append(create("label", {}, label, control));
  }

  const cancelButton = dialog.querySelector(".cancel");
  cancelButton.textContent = action ? "Cancel" : "Close";
  cancelButton.onclick = () => dialog.close();
  dialog.onclose = () => dialog.remove();

  dialog.querySelector(".confirm").textContent = verb;
  dialog.onsubmit = event => {
    event.preventDefault();
    runAction(dialog, action, onSuccess);
  };

  show(dialog);
}

async function runAction(dialog, action, onSuccess) {
  const cancellation = new AbortController();
  const cancel = () => cancellation.abort();
  dialog.addEventListener("close", cancel);
  // After a reload, this page runs on until a stalled node has sent the new one. The node drops a
  // late request only if its caller has disconnected, so give up as soon as the reload begins.
  window.addEventListener("beforeunload", cancel);
  const signal = AbortSignal.any([cancellation.signal, AbortSignal.timeout(WRITE_TIMEOUT_MS)]);

  const confirmButton = dialog.querySelector(".confirm");
  confirmButton.disabled = true;
  try {
    const result = await action(signal);
    dialog.close();
    onSuccess?.(result);
  } catch (error) {
    dialog.querySelector(".error").textContent = error.message;
    confirmButton.disabled = false;
    // The user must see the error even if they closed the dialog while the action was running.
    if (!dialog.open) show(dialog);
  } finally {
    window.removeEventListener("beforeunload", cancel);
  }
}

function show(dialog) {
  document.body.append(dialog);
  dialog.showModal();
}
