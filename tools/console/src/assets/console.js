// Client-side behaviour: live updates, keyboard shortcuts, copying and file import. All markup comes from the server,
// which has escaped the data.
'use strict';

const main = document.getElementById('main');
const find = (selector, inside = document) => inside.querySelector(selector);
/** Formats a count with its pluralised noun. */
const count = (number, word) => `${number.toLocaleString('en')} ${word}${number === 1 ? '' : 's'}`;
const announce = (text) => { document.getElementById('announcement').textContent = text; };

/* ---- Live updates ---- */

const EXITED_MESSAGE = 'The console has exited, so this page is stale.';

/** The latest page content, if a click or a selection has deferred the update. */
let postponed = '';
let isPressed = false;

/** Replaces the elements that differ, preserving the user's selection, focus and input. */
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

/** Replaces an element, preserving the scroll position and focus of its descendants. */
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
    // Let the click event fire first.
    setTimeout(resume);
  });
}

/** Shows why the page may be stale. An empty string hides the banner. */
function warn(text) {
  const stale = document.getElementById('stale');
  stale.textContent = text;
  stale.hidden = !text;
}

/** Subscribes only while the tab is visible, to spare the cluster. The Watch page stays subscribed, to miss no events. */
function listen() {
  if (!('live' in main.dataset)) return;
  const isWatch = Boolean(document.getElementById('events'));
  let source = null;
  let streamError = '';
  const handler = (show) => (event) => { streamError = ''; warn(''); show(event.data); };
  const open = () => {
    source = new EventSource(location.href);
    source.addEventListener('main', handler(update));
    source.addEventListener('rows', handler(addRows));
    source.addEventListener('notice', handler(warn));
    source.addEventListener('trouble', (event) => { streamError = event.data; });
    // EventSource reconnects automatically. It also fires `error` when the user navigates away.
    source.addEventListener('error', () => {
      if (streamError) warn(`Live updates are interrupted: ${streamError}.`);
      else setTimeout(() => { if (source && source.readyState !== EventSource.OPEN) warn(EXITED_MESSAGE); }, 1000);
    });
  };
  const syncSubscription = () => {
    if (document.hidden && !isWatch) { source?.close(); source = null; } else if (!source) open();
  };
  document.addEventListener('visibilitychange', syncSubscription);
  syncSubscription();
}

/* ---- Watch page ---- */

const ROWS_MAX = 500;
/** Holds the rows that arrive during a pause. */
const waiting = document.createElement('tbody');
/** Counts of received events, including those whose rows were dropped. */
const arrived = { before: 0, inPause: 0 };
let isPaused = false;

function addRows(html) {
  const fresh = document.createElement('template');
  fresh.innerHTML = html;
  const rows = [...fresh.content.children];
  const events = document.getElementById('events');
  arrived[isPaused ? 'inPause' : 'before'] += rows.filter((row) => !('gap' in row.dataset)).length;
  (isPaused ? waiting : events).prepend(...rows);
  [waiting, events].forEach(filterRows);
  const shown = events.querySelectorAll('tr:not([hidden], [data-gap])').length;
  const all = count(arrived.before, 'change');
  let text = shown < arrived.before ? `${all}, ${shown} of them shown.` : all;
  if (arrived.before === 0) text = 'Watching. No changes yet.';
  if (isPaused) text = `Paused. ${count(arrived.inPause, 'change')} waiting.`;
  document.getElementById('counts').textContent = text;
}

/** Hides the rows that the filter rejects, and drops surplus rows: hidden ones first, so that matches stay. */
function filterRows(table) {
  const wanted = find('[data-filter]').value.toLowerCase();
  let followsGap = false;
  for (const row of table.children) {
    const isGap = 'gap' in row.dataset;
    row.hidden = isGap ? followsGap : !row.textContent.toLowerCase().includes(wanted);
    if (!row.hidden) followsGap = isGap;
  }
  const oldest = [...table.children].reverse();
  const evictionOrder = [...oldest.filter((row) => row.hidden), ...oldest.filter((row) => !row.hidden)];
  evictionOrder.slice(0, Math.max(0, oldest.length - ROWS_MAX)).forEach((row) => row.remove());
}

function prepareWatch() {
  const pause = find('[data-pause]');
  if (!pause) return;
  pause.addEventListener('click', () => {
    isPaused = !isPaused;
    pause.setAttribute('aria-pressed', isPaused);
    pause.textContent = isPaused ? 'Resume' : 'Pause';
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

const CHUNK_CHARS = 1 << 20;

async function send(address, body) {
  try {
    const response = await fetch(address, { method: 'POST', body });
    return response.ok ? await response.json() : { error: `the console rejected a chunk of the file (${response.status})` };
  } catch {
    return { error: 'the console has exited' };
  }
}

/** Uploads the file in chunks of whole lines and sums the counts. Stops at the first error, which the result includes. */
async function upload(form, mode, revision) {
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
    if (end === 0 || (!isLast && text.length < CHUNK_CHARS)) continue;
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
      const total = await upload(form, 'look', 0);
      if (total.error) throw new Error(`Nothing was written: ${total.error}.`);
      revision = total.revision;
      const changes = total.new + (mode() === 'replace' ? total.other : 0);
      result.textContent = `New: ${count(total.new, 'key')}. Different: ${count(total.other, 'key')}. Unchanged: ${count(total.same, 'key')}.${bad(total)}`;
      write.textContent = `Import ${count(changes, 'key')}`;
      write.hidden = changes === 0;
    });
  });
  form.elements.replace.addEventListener('change', () => { write.hidden = true; });
  form.elements[0].addEventListener('change', () => { write.hidden = true; });
  write.addEventListener('click', () => attempt(async () => {
    write.hidden = true;
    const total = await upload(form, mode(), revision);
    const written = total.new + (mode() === 'replace' ? total.other : 0);
    const kept = total.kept ? ` Skipped because of concurrent changes: ${count(total.kept, 'key')}.` : '';
    const rest = total.error ? ` The import stopped: ${total.error}. Preview the file again to continue.` : '';
    result.textContent = `Imported ${count(written, 'key')}.${kept}${rest}`;
  }));
}

/* ---- Buttons and timers ---- */

/** Adds the console's connection flags to an etcdctl command. */
function withConnectionFlags(command) {
  const { endpoints, flags } = document.body.dataset;
  const added = [command.startsWith('etcdctl --endpoints=') ? '' : endpoints, flags].filter(Boolean);
  return command.replace(/^etcdctl /, () => ['etcdctl', ...added, ''].join(' '));
}

document.addEventListener('click', async (event) => {
  const copy = event.target.closest('[data-copy]');
  if (copy) {
    await navigator.clipboard.writeText(withConnectionFlags(copy.dataset.copy));
    copy.textContent = 'Copied';
    announce('Copied');
    setTimeout(() => { copy.textContent = 'Copy'; }, 1200);
  }
  if (event.target.closest('[data-help]')) document.getElementById('help').showModal();
  if (event.target.closest('[data-theme-switch]')) {
    const { theme } = document.documentElement.dataset;
    const isDark = theme ? theme === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches;
    const next = isDark ? 'light' : 'dark';
    document.documentElement.dataset.theme = next;
    // `path=/`, because each run of the console has a different base path.
    document.cookie = `etcd-console-theme=${next}; path=/; max-age=31536000; samesite=strict`;
  }
});

/** Counts down the TTLs of leases. */
setInterval(() => {
  for (const element of document.querySelectorAll('[data-seconds]')) {
    const left = Math.max(0, element.dataset.seconds - 1);
    element.dataset.seconds = left;
    const [days, hours, minutes] = [86400, 3600, 60].map((size) => Math.floor(left / size));
    const units = [[days, 'd'], [hours % 24, 'h'], [minutes % 60, 'min'], [left % 60, 's']];
    const first = units.findIndex(([count]) => count);
    const shown = units.slice(first, first + 2).filter(([count]) => count).map((unit) => unit.join(' '));
    element.textContent = first < 0 ? 'expiring' : shown.join(' ');
  }
}, 1000);

/* ---- Keyboard ---- */

/** Whether `g` was pressed, so that the next key selects a page. It has no timeout, as users and machines may be slow. */
let awaitsPageKey = false;

function moveRow(step) {
  const rows = [...main.querySelectorAll('[data-row]')].filter((row) => row.offsetParent);
  const at = rows.indexOf(document.activeElement);
  rows[at < 0 ? (step > 0 ? 0 : rows.length - 1) : Math.min(Math.max(at + step, 0), rows.length - 1)]?.focus();
}

const SHORTCUTS = {
  '/': () => { find('[data-search]')?.focus(); find('[data-search]')?.select(); },
  j: () => moveRow(1),
  k: () => moveRow(-1),
  u: () => [...main.querySelectorAll('.crumbs a')].pop()?.click(),
  e: () => find('[data-edit]')?.click(),
  g: () => { awaitsPageKey = true; },
  '?': () => document.getElementById('help').showModal(),
};

document.addEventListener('keydown', (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest('input, textarea, select, dialog')) return;
  const action = awaitsPageKey ? () => find(`[data-letter="${CSS.escape(event.key)}"]`)?.click() : SHORTCUTS[event.key];
  if (!action) return;
  awaitsPageKey = false;
  event.preventDefault();
  action();
});

find('[data-first]')?.focus();
prepareWatch();
prepareImport();
listen();
