// DOM helpers and dialogs.

export const byId = id => document.getElementById(id);
export const cloneTemplate = id => byId(id).content.firstElementChild.cloneNode(true);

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
 * Open a dialog. With an `action`, it has a button labelled `verb` that runs it. If that fails, the
 * dialog shows why, even if it was closed meanwhile. `fields` maps labels to form controls.
 */
export function openDialog({title, text, fields = {}, verb = "", action}) {
  const dialog = cloneTemplate("dialog");
  const find = selector => dialog.querySelector(selector);
  const labels = Object.entries(fields).map(([text, field]) => create("label", {}, text, field));
  const show = error => {
    find(".error").textContent = error?.message ?? "";
    find(".confirm").disabled = false;
    if (!dialog.open) document.body.appendChild(dialog).showModal();
  };
  find("h2").textContent = dialog.ariaLabel = title;
  find(".text").textContent = text;
  find(".fields").append(...labels);
  find(".confirm").textContent = verb;
  find(".cancel").textContent = action ? "Cancel" : "Close";
  find(".cancel").onclick = () => dialog.close();
  dialog.onclose = () => dialog.remove();
  dialog.onsubmit = event => {
    event.preventDefault();
    find(".confirm").disabled = true;
    action().then(() => dialog.close(), show);
  };
  show();
}
