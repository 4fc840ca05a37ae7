// DOM helpers, and the page's one dialog.

export const byId = id => document.getElementById(id);

/** Create an element. Strings among the children become text, never HTML. */
export function create(tag, properties = {}, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
}

/** Replace an element's children if they differ, so that focus and selected text survive. */
export function setChildren(parent, ...children) {
  const wanted = create("div", {}, ...children);
  if (wanted.innerHTML === parent.innerHTML) return;
  const listControls = () => [...parent.querySelectorAll("a, button")];
  const focused = listControls().indexOf(document.activeElement);
  parent.replaceChildren(...wanted.childNodes);
  listControls()[focused]?.focus({preventScroll: true});
}

/**
 * Open the dialog. With an `action`, it has a button labelled `verb` that runs it, and stays open
 * if that fails. `fields` maps labels to form controls.
 */
export function openDialog({title, text, fields = {}, verb = "", action}) {
  const labels = Object.entries(fields).map(([text, field]) => create("label", {}, text, field));
  byId("dialog-title").textContent = title;
  byId("dialog-text").textContent = text;
  byId("dialog-fields").replaceChildren(...labels);
  byId("dialog-error").textContent = "";
  byId("confirm").textContent = verb;
  byId("cancel").textContent = action ? "Cancel" : "Close";
  byId("cancel").onclick = () => byId("dialog").close();
  byId("dialog").onsubmit = event => {
    event.preventDefault();
    const showError = error => { byId("dialog-error").textContent = error.message; };
    action().then(() => byId("dialog").close(), showError);
  };
  byId("dialog").showModal();
}
