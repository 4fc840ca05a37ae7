// A reading's notes and chart and, if it is of one counter, the buttons that change that counter.

import {DEFAULT_NAME, NO_RESPONSE, getToken, write} from "dashboard/api.js";
import {Chart} from "dashboard/chart.js";
import {cloneTemplate, create, openDialog, setChildren} from "dashboard/dom.js";
import {formatCount} from "dashboard/format.js";

export class Panel {
  element = cloneTemplate("panel");
  #chart = new Chart(this.#find(".chart"));
  #permissions;
  #onChange;

  /** `onChange` is called after the user has changed a counter. */
  constructor(permissions, onChange) {
    this.#permissions = permissions;
    this.#onChange = onChange;
  }

  /** Show a reading. `counter` is null if it is the sum of several. */
  show(reading, counter) {
    const {notes, bars, span} = reading;
    setChildren(this.#find(".notes"), ...notes.map(note => create("li", {}, note)));
    this.#chart.show(describeChart(reading), bars);

    // An increment goes to the current window, so in a past period it would seem to do nothing.
    const isCurrent = span?.includesNow ?? true;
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

  #askToSet({name, base}, {span, bars}) {
    const input = create("input", {required: true, pattern: "-?[0-9][0-9,]*", autofocus: true});
    const choice = span && createWindowChoice(bars, span);
    const replaced = span ? `one ${span.width.noun}'s count` : "its value";
    openDialog({
      title: `Set ${base}`,
      text: `This replaces ${replaced}, on every node.`,
      fields: {...choice && {"Window (UTC)": choice}, "New value": input},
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

function describeChart({span, bars}) {
  if (!span) return "Live: changes as this page sees them";
  const hasContext = bars[0].style === "context";
  return `Per ${span.width.noun}${hasContext ? ", with earlier ones in gray" : ""}`;
}

/** Return a <select> of a span's windows, latest first. Its value is a Unix time in seconds. */
function createWindowChoice(bars, {width, first, current}) {
  const options = bars
    .filter(({index}) => index >= first && index <= current)
    .map(({index, label, value}) => {
      return new Option(`${label}: ${formatCount(value)}`, width.startOf(index) / 1000);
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
