/** Changes each field of a form in turn, to find those that the form shows but does not use. */
import type { Page } from "playwright-core";

/** Runs in the page. A form's effect is the fields that it shows, and its equivalent command and API call or else the request that it sends. */
const SWEEP = `async (selector, sends) => {
  const MAX_CHOICES = 14;
  const root = document.querySelector(selector);
  const rendered = async () => {
    for (let turn = 0; turn < 8; turn++) await null;
  };
  const listFields = () =>
    [...root.querySelectorAll("form :is(input, select, textarea, fieldset[id])")].filter(
      (field) => !field.disabled && !["submit", "file"].includes(field.type) && !field.parentElement.closest("fieldset[id]") &&
        field.id !== "form-confirmation" && !field.id.endsWith("-repeated") && !field.closest(".submit") &&
        (field.type !== "radio" || field === listRadios(field)[0]),
    );
  // The first radio button stands for its group.
  const listRadios = (field) => [...field.form.querySelectorAll("[type=radio]")].filter(({ name }) => name === field.name);
  const getName = (field) => field.id || field.name || field.ariaLabel || field.labels[0].textContent.trim();
  const waitForButton = async () => {
    do await new Promise((resolve) => setTimeout(resolve));
    while (/in progress|not finished/.test(root.querySelector("form button.main").title));
  };
  /** Submits the form, and refuses its request. */
  const captureRequest = async () => {
    await waitForButton();
    const original = window.fetch;
    let sent = null;
    window.fetch = async (url, content) => {
      if ((content.method ?? "GET") === "GET" || /"(dryRun|validateOnly)":true/.test(content.body)) return await original(url, content);
      sent = { url, ...JSON.parse(content.body) };
      return { ok: false, status: 503, headers: new Headers(), json: async () => ({}) };
    };
    root.querySelector("form").requestSubmit();
    await waitForButton();
    window.fetch = original;
    if (sent === null) throw new Error("the form sent nothing: " + root.querySelector("form").innerText);
    return sent;
  };
  /** Without what is new in each request, such as a generated password. */
  const readRequest = async () => {
    const first = await captureRequest();
    const second = await captureRequest();
    return Object.entries(first).filter(([key, value]) => JSON.stringify(value) === JSON.stringify(second[key]));
  };
  const readCommands = () => [...root.querySelectorAll(".code")].map((code) => code.textContent);
  const getEffect = async () => JSON.stringify([sends ? await readRequest() : readCommands(), listFields().map(getName)]);
  const getValue = (field) =>
    field.type === "radio" ? listRadios(field).findIndex(({ checked }) => checked) : field.type === "checkbox" ? field.checked : field.value;
  const set = async (field, value) => {
    if (field.type === "radio") return await click(listRadios(field)[value]);
    for (const input of [field, document.getElementById(field.id + "-repeated")].filter(Boolean)) {
      input[field.type === "checkbox" ? "checked" : "value"] = value;
      for (const type of ["input", "change"]) input.dispatchEvent(new Event(type, { bubbles: true }));
    }
    await rendered();
  };
  const click = async (element) => (element.click(), await rendered());
  const listChoices = (field) =>
    field.type === "radio" ? [...listRadios(field).keys()] : field.type === "checkbox" ? [false, true] : [...field.options].map(({ value }) => value);
  const isChooser = (field) => field.options !== undefined || ["checkbox", "radio"].includes(field.type);

  /** Returns the effects without and with another item, or nothing if the list has none to offer. */
  const tryList = async (list) => {
    const effects = [await getEffect()];
    const add = [...list.querySelectorAll("button")].find(({ textContent }) => /^(New|Add rule)/.test(textContent));
    const picker = list.querySelector(".acts > select");
    if (add) {
      await click(add);
      await set([...list.querySelectorAll(".row")].at(-1).querySelector("input"), "4");
    } else if (picker) await set(picker, picker.options[1].value);
    else return [];
    effects.push(await getEffect());
    await click([...list.querySelectorAll(".row > button, .chip")].at(-1));
    return effects;
  };
  const tryField = async (field) => {
    if (field.type === "fieldset") return await tryList(field);
    const before = getValue(field);
    // A form that is to be sent must stay complete.
    const texts = sends ? [before + "4", before + "5"] : ["", "4"];
    const effects = [];
    for (const value of isChooser(field) ? listChoices(field).slice(0, MAX_CHOICES) : texts) {
      await set(field, value);
      effects.push(await getEffect());
      if (new Set(effects).size > 1 && field.type !== "radio") break;
    }
    await set(field, before);
    // Each radio button must differ from all others.
    if (field.type === "radio" && new Set(effects).size < effects.length) return [effects[0], effects[0]];
    return effects;
  };

  const result = { tried: 0, ignored: [] };
  const tryAll = async (mode, chooser) => {
    for (const name of listFields().filter((field) => field !== chooser).map(getName)) {
      const field = listFields().find((one) => getName(one) === name);
      const effects = field === undefined ? [] : await tryField(field);
      if (effects.length < 2) continue;
      result.tried++;
      if (new Set(effects).size === 1 && !effects[0].includes("# Fix the errors")) result.ignored.push(name + mode);
    }
  };
  await tryAll("");
  for (const chooser of listFields().filter((field) => (field.id || field.name) !== "" && isChooser(field))) {
    const before = getValue(chooser);
    if (listChoices(chooser).length > MAX_CHOICES || !chooser.isConnected) continue;
    for (const choice of listChoices(chooser).filter((one) => one !== before)) {
      const shown = listFields().map(getName).join();
      await set(chooser, choice);
      // Each request may have to wait for a dry run, so only a choice that shows other fields gets a round of its own.
      if (sends && listFields().map(getName).join() === shown) continue;
      await tryAll(" with " + getName(chooser) + "=" + choice, chooser);
    }
    await set(chooser, before);
  }
  return result;
}`;

export interface Sweep {
  tried: number;
  /** The fields that change neither the request nor cause an error, such as `form-ports with form-protocol=any`. */
  ignored: string[];
}

/**
 * Tries every field with the form as it is, and again under each choice of each checkbox, short select and group of radio buttons. The form ends as it began.
 * @param selector contains the form and its equivalent command
 * @param sends compares the requests that the form sends, for one that does not show them. It must be filled in. No request reaches the cluster.
 */
export function sweepForm(page: Page, selector: string, { sends = false } = {}): Promise<Sweep> {
  return page.evaluate<Sweep>(`(${SWEEP})(${JSON.stringify(selector)}, ${sends})`);
}
