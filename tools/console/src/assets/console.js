// What pages can't do without a script: live changes, the keyboard, copying, and the import of files. Everything that is shown comes as
// HTML from the server, which has escaped all data.
'use strict';

const main = document.getElementById('main');
const find = (selector, inside = document) => inside.querySelector(selector);
/** Returns a number with its noun. Sentences need no verb that depends on the number. */
const count = (number, word) => `${number.toLocaleString('en')} ${word}${number === 1 ? '' : 's'}`;
const say = (text) => { document.getElementById('said').textContent = text; };

/* ---- Live changes ---- */

const ENDED = 'The console has ended, so this page is old.';

/** The newest content of the page, if a part of it can't be shown yet. */
let postponed = '';
let isPressed = false;

/** Replaces the parts of the page that differ. What the user reads, selects or types in stays. */
function update(html) {
  postponed = isPressed ? html : '';
  // A link that is replaced under the pointer gets no click.
  if (isPressed) return;
  const fresh = document.createElement('template');
  fresh.innerHTML = html;
  const focused = document.activeElement?.getAttribute('href');
  const selection = getSelection();
  const isSelected = (part) => !selection.isCollapsed && selection.containsNode(part, true);
  const [parts, old] = [[...fresh.content.children], [...main.children]];
  parts.forEach((part, at) => {
    if (!old[at]) main.append(part);
    else if (old[at].outerHTML === part.outerHTML) return;
    else if (isSelected(old[at])) postponed = html;
    else replace(old[at], part);
  });
  old.slice(parts.length).forEach((part) => part.remove());
  // The browser drops the focus with the element that had it.
  if (focused && document.activeElement === document.body) {
    find(`[href="${CSS.escape(focused)}"]`, main)?.focus({ preventScroll: true });
  }
}

/** Replaces a part of the page. Its tables and texts stay scrolled, and they and its buttons keep the focus. */
function replace(old, fresh) {
  const stateful = (part) => [...part.querySelectorAll('.scroll, pre, code, button')];
  const states = stateful(old).map((element) => [element.scrollLeft, element === document.activeElement]);
  old.replaceWith(fresh);
  stateful(fresh).forEach((element, at) => {
    const [left = 0, isFocused = false] = states[at] ?? [];
    element.scrollLeft = left;
    if (isFocused) element.focus({ preventScroll: true });
  });
}

const resume = () => { if (postponed) update(postponed); };
document.addEventListener('selectionchange', resume);
document.addEventListener('pointerdown', () => { isPressed = true; });
for (const kind of ['pointerup', 'pointercancel', 'pointermove']) {
  document.addEventListener(kind, (event) => {
    if (!isPressed || event.buttons) return;
    isPressed = false;
    // The click comes first.
    setTimeout(resume);
  });
}

/** Says why the page may be old. An empty text means that it isn't. */
function warn(text) {
  const stale = document.getElementById('stale');
  stale.textContent = text;
  stale.hidden = !text;
}

/** Listens only while the page is visible, so that a forgotten tab costs nothing. The page Watch would miss changes. */
function listen() {
  if (!('live' in main.dataset)) return;
  const isWatch = Boolean(document.getElementById('events'));
  let source = null;
  let trouble = '';
  const take = (show) => (event) => { trouble = ''; warn(''); show(event.data); };
  const open = () => {
    source = new EventSource(location.href);
    source.addEventListener('main', take(update));
    source.addEventListener('rows', take(addRows));
    source.addEventListener('trouble', (event) => { trouble = event.data; });
    // The browser connects again by itself. It also reports an error while it leaves the page.
    source.addEventListener('error', () => {
      if (trouble) warn(`Changes aren't shown at the moment: ${trouble}.`);
      else setTimeout(() => { if (source && source.readyState !== EventSource.OPEN) warn(ENDED); }, 1000);
    });
  };
  const turn = () => {
    if (document.hidden && !isWatch) { source?.close(); source = null; } else if (!source) open();
  };
  document.addEventListener('visibilitychange', turn);
  turn();
}

/* ---- The page Watch ---- */

const ROWS_MAX = 500;
/** Holds the rows that arrive during a pause. */
const waiting = document.createElement('tbody');
/** Numbers of changes that have arrived, also of those whose rows were dropped. */
const arrived = { before: 0, inPause: 0 };
let isPaused = false;

function addRows(html) {
  const fresh = document.createElement('template');
  fresh.innerHTML = html;
  const rows = [...fresh.content.children];
  const events = document.getElementById('events');
  arrived[isPaused ? 'inPause' : 'before'] += rows.filter((row) => !('gap' in row.dataset)).length;
  (isPaused ? waiting : events).prepend(...rows);
  [waiting, events].forEach(sift);
  const shown = events.querySelectorAll('tr:not([hidden], [data-gap])').length;
  const all = count(arrived.before, 'change');
  let text = shown < arrived.before ? `${all}, ${shown} of them shown.` : all;
  if (arrived.before === 0) text = 'Watching. There were no changes yet.';
  if (isPaused) text = `Paused. ${count(arrived.inPause, 'change')} waiting.`;
  document.getElementById('counts').textContent = text;
}

/** Hides the rows that the filter rejects, and drops surplus rows: hidden ones first, so that matches stay. */
function sift(table) {
  const wanted = find('[data-filter]').value.toLowerCase();
  let followsGap = false;
  for (const row of table.children) {
    const isGap = 'gap' in row.dataset;
    row.hidden = isGap ? followsGap : !row.textContent.toLowerCase().includes(wanted);
    if (!row.hidden) followsGap = isGap;
  }
  const oldest = [...table.children].reverse();
  const dispensable = [...oldest.filter((row) => row.hidden), ...oldest.filter((row) => !row.hidden)];
  dispensable.slice(0, Math.max(0, oldest.length - ROWS_MAX)).forEach((row) => row.remove());
}

function prepareWatch() {
  const pause = find('[data-pause]');
  if (!pause) return;
  pause.addEventListener('click', () => {
    isPaused = !isPaused;
    pause.setAttribute('aria-pressed', isPaused);
    pause.textContent = isPaused ? 'Continue' : 'Pause';
    document.getElementById('events').prepend(...waiting.children);
    Object.assign(arrived, { before: arrived.before + arrived.inPause, inPause: 0 });
    addRows('');
  });
  find('[data-clear]').addEventListener('click', () => {
    document.getElementById('events').replaceChildren();
    arrived.before = 0;
    addRows('');
  });
  find('[data-filter]').addEventListener('input', () => addRows(''));
  find('[data-filter]').addEventListener('keydown', (event) => { if (event.key === 'Enter') event.preventDefault(); });
}

/* ---- Import ---- */

const PART_CHARS = 1 << 20;

async function send(address, body) {
  try {
    const answer = await fetch(address, { method: 'POST', body });
    return answer.ok ? await answer.json() : { error: `the console refused a part of the file (${answer.status})` };
  } catch {
    return { error: 'the console has ended' };
  }
}

/** Sends the lines of the file in parts, and adds up the answers. Ends at the first error, which the result has too. */
async function transfer(form, mode, revision) {
  const total = { new: 0, same: 0, other: 0, kept: 0, bad: 0, firstBad: 0, revision: 0, error: '' };
  const [file] = form.elements[0].files;
  const progress = find('progress', form);
  progress.hidden = false;
  const reader = file.stream().pipeThrough(new TextDecoderStream()).getReader();
  let text = '';
  let read = 0;
  let linesBefore = 0;
  for (let isLast = false; !isLast && !total.error;) {
    const { value = '', done } = await reader.read();
    text += value;
    read += value.length;
    isLast = done;
    const end = isLast ? text.length : text.lastIndexOf('\n') + 1;
    if (end === 0 || (!isLast && text.length < PART_CHARS)) continue;
    const part = text.slice(0, end);
    text = text.slice(end);
    const counts = await send(`import?mode=${mode}&revision=${revision}`, part);
    for (const name of ['new', 'same', 'other', 'kept', 'bad']) total[name] += counts[name] ?? 0;
    if (counts.firstBad) total.firstBad ||= linesBefore + counts.firstBad;
    linesBefore += part.split('\n').length - 1;
    // Keys that were written after the first read count as changed.
    total.revision ||= counts.revision ?? 0;
    total.error = counts.error;
    progress.value = Math.min(read / Math.max(file.size, 1), 1);
  }
  progress.hidden = true;
  return total;
}

function prepareImport() {
  const form = find('[data-import]');
  if (!form) return;
  const [result, write] = [find('[data-result]', form), find('[data-write]', form)];
  const mode = () => (form.elements.replace.checked ? 'replace' : 'add');
  let revision = 0;
  const buttons = form.querySelectorAll('button');
  const attempt = async (work) => {
    buttons.forEach((button) => { button.disabled = true; });
    try { await work(); } catch (error) { result.textContent = error.message; }
    buttons.forEach((button) => { button.disabled = false; });
    (write.hidden ? buttons[0] : write).focus();
  };
  const bad = (total) => (total.bad ? ` ${count(total.bad, 'line')} can't be read; the first is line ${total.firstBad}.` : '');
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    attempt(async () => {
      const total = await transfer(form, 'look', 0);
      if (total.error) throw new Error(`Nothing was written: ${total.error}.`);
      revision = total.revision;
      const changes = total.new + (mode() === 'replace' ? total.other : 0);
      result.textContent = `New: ${count(total.new, 'key')}. With another value: ${count(total.other, 'key')}. Equal: ${count(total.same, 'key')}.${bad(total)}`;
      write.textContent = `Import ${count(changes, 'key')}`;
      write.hidden = changes === 0;
    });
  });
  form.elements.replace.addEventListener('change', () => { write.hidden = true; });
  form.elements[0].addEventListener('change', () => { write.hidden = true; });
  write.addEventListener('click', () => attempt(async () => {
    write.hidden = true;
    const total = await transfer(form, mode(), revision);
    const written = total.new + (mode() === 'replace' ? total.other : 0);
    const kept = total.kept ? ` Kept, because others changed them meanwhile: ${count(total.kept, 'key')}.` : '';
    const rest = total.error ? ` The rest is missing: ${total.error}. Look at the file again to continue.` : '';
    result.textContent = `Imported ${count(written, 'key')}.${kept}${rest}`;
  }));
}

/* ---- Small helpers of all pages ---- */

/** Adds the flags with which a command reaches the cluster of this page. */
function complete(command) {
  const { endpoints, flags } = document.body.dataset;
  const added = [command.startsWith('etcdctl --endpoints=') ? '' : endpoints, flags].filter(Boolean);
  return command.replace(/^etcdctl /, () => ['etcdctl', ...added, ''].join(' '));
}

document.addEventListener('click', async (event) => {
  const copy = event.target.closest('[data-copy]');
  if (copy) {
    await navigator.clipboard.writeText(complete(copy.dataset.copy));
    copy.textContent = 'Copied';
    say('Copied');
    setTimeout(() => { copy.textContent = 'Copy'; }, 1200);
  }
  if (event.target.closest('[data-help]')) document.getElementById('help').showModal();
  if (event.target.closest('[data-theme-switch]')) {
    const { theme } = document.documentElement.dataset;
    const isDark = theme ? theme === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches;
    const next = isDark ? 'light' : 'dark';
    document.documentElement.dataset.theme = next;
    // Each console has another directory, and the next one needs the cookie too.
    document.cookie = `etcd-console-theme=${next}; path=/; max-age=31536000; samesite=strict`;
  }
});

/** Counts the remaining seconds of leases down. */
setInterval(() => {
  for (const element of document.querySelectorAll('[data-seconds]')) {
    const left = Math.max(0, element.dataset.seconds - 1);
    element.dataset.seconds = left;
    const [days, hours, minutes] = [86400, 3600, 60].map((size) => Math.floor(left / size));
    const units = [[days, 'd'], [hours % 24, 'h'], [minutes % 60, 'min'], [left % 60, 's']];
    const first = units.findIndex(([count]) => count);
    const shown = units.slice(first, first + 2).filter(([count]) => count).map((unit) => unit.join(' '));
    element.textContent = first < 0 ? 'ending' : shown.join(' ');
  }
}, 1000);

/* ---- Keyboard ---- */

/** Whether the next key names a page. There is no time limit, because people and busy machines may be slow. */
let isGoing = false;

function moveRow(step) {
  const rows = [...main.querySelectorAll('[data-row]')].filter((row) => row.offsetParent);
  const at = rows.indexOf(document.activeElement);
  rows[at < 0 ? (step > 0 ? 0 : rows.length - 1) : Math.min(Math.max(at + step, 0), rows.length - 1)]?.focus();
}

const KEYS = {
  '/': () => { find('[data-search]')?.focus(); find('[data-search]')?.select(); },
  j: () => moveRow(1),
  k: () => moveRow(-1),
  u: () => [...main.querySelectorAll('.crumbs a')].pop()?.click(),
  e: () => find('[data-edit]')?.click(),
  g: () => { isGoing = true; },
  '?': () => document.getElementById('help').showModal(),
};

document.addEventListener('keydown', (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest('input, textarea, select, dialog')) return;
  const action = isGoing ? () => find(`[data-letter="${CSS.escape(event.key)}"]`)?.click() : KEYS[event.key];
  if (!action) return;
  isGoing = false;
  event.preventDefault();
  action();
});

find('[data-first]')?.focus();
prepareWatch();
prepareImport();
listen();
