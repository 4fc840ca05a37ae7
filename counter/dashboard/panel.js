// A reading's change, notes and chart and, if it is of one counter, the buttons that edit it.

import {DEFAULT_NAME, NO_RESPONSE, getToken, write} from "dashboard/api.js";
import {Chart} from "dashboard/chart.js";
import {cloneTemplate, create, openDialog, setChildren} from "dashboard/dom.js";
import {formatCount} from "dashboard/format.js";
import {formatIsoDate} from "dashboard/periods.js";
import {describeChange} from "dashboard/summary.js";

export class Panel {
  element = cloneTemplate("panel");
  #chart = new Chart(this.#find(".chart"));
  #permissions;
  #onChange;
  #name;

  /** `onChange` is called after the user has changed a counter. */
  constructor(permissions, onChange) {
    this.#permissions = permissions;
    this.#onChange = onChange;
  }

  /**
   * Show a reading. `counter` is null if it is the sum of several. The buttons are folded away,
   * unless this `isLiveView`: a page with just one plain counter.
   */
  show(reading, counter, isLiveView = false) {
    const {notes, bars, caption, span} = reading;
    setChildren(this.#find(".change"), ...describeChange(reading));
    setChildren(this.#find(".notes"), ...notes.map(note => create("li", {}, note)));
    this.#chart.show(caption, bars);
    this.element.classList.toggle("live", isLiveView);
    if (counter?.name !== this.#name) this.#find("details").open = isLiveView;
    this.#name = counter?.name;

    // An increment goes to the current window, so in another period it would seem to do nothing.
    const isCurrent = span?.includes(span.currentAtNode) ?? true;
    const mayAdd = counter && isCurrent && this.#permissions.mayCount(counter.name);
    const mayWrite = counter && this.#permissions.mayWrite(counter.name);
    this.#offer(".add", mayAdd, () => this.#add(counter));
    this.#offer(".set", mayWrite, () => this.#askToSet(counter, reading));
    this.#offer(".delete", mayWrite, () => this.#askToDelete(counter, reading));
    setChildren(this.#find(".command"), mayAdd ? formatCommand(counter.name) : "");
  }

  #offer(selector, isPermitted, onclick) {
    Object.assign(this.#find(selector), {hidden: !isPermitted, onclick});
  }

  #add({name}) {
    this.#write("POST", "increment", name).catch(({status, message}) => {
      const title = status === NO_RESPONSE ? "The +1 was not confirmed" : "Could not add 1";
      openDialog({title, text: message});
    });
  }

  #askToSet({name, base}, {span, windows}) {
    const input = create("input", {required: true, pattern: "-?[0-9][0-9,]*", autofocus: true});
    const choice = span && createWindowChoice(windows, span);
    const replaced = span ? `one ${span.width.noun}'s count` : "its value";
    openDialog({
      title: `Set ${base}`,
      text: `This replaces ${replaced}, on every node.`,
      fields: {...choice && {Window: choice}, "New value": input},
      verb: "Set",
      action: () => this.#write("POST", "reset", name, {
        to: input.value.replaceAll(",", ""),
        ...choice && {at: choice.value},
      }),
    });
  }

  #askToDelete({name, base}, {span}) {
    const loss = span ? "its whole history, not only this period" : "its value";
    openDialog({
      title: `Delete ${base}?`,
      text: `This erases ${loss}, on every node. It cannot be undone.`,
      verb: "Delete",
      action: () => this.#write("DELETE", "count", name),
    });
  }

  async #write(method, endpoint, name, query) {
    await write(method, `${endpoint}/${encodeURIComponent(name)}`, query);
    this.#onChange();
  }

  #find(selector) {
    return this.element.querySelector(selector);
  }
}

/** Return a <select> of windows, latest first. Its value suits the parameter `at`. */
function createWindowChoice(windows, {width}) {
  const options = windows.map(({index, value}) => {
    const start = width.startOf(index);
    const at = width.isDated ? formatIsoDate(start) : start / 1000; // only a date may lie ahead
    return new Option(`${width.formatWindows(index)}: ${formatCount(value)}`, at);
  });
  return create("select", {required: true}, ...options.reverse());
}

/** Return the shell command that adds 1 to a counter. */
function formatCommand(name) {
  const path = encodeURIComponent(name).replace(/%2F|%40/g, decodeURIComponent);
  const url = new URL(name === DEFAULT_NAME ? "increment" : `increment/${path}`, location.href);
  const word = /[!'()*[]/.test(url) ? `'${url.href.replaceAll("'", "%27")}'` : url;
  return `curl -X POST ${word}${getToken() ? ' -H "Authorization: Bearer $TOKEN"' : ""}`;
}
