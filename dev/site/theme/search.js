// Searches the sections of MkDocs' index. Punctuation is ignored and adjacent words rank highest, so that a pasted
// error message or log line finds the section that quotes a part of it.

const RESULTS_LIMIT = 20;
const QUERY_WORDS_LIMIT = 100;
const ROOT = document.currentScript.src;
const input = document.querySelector('input[type=search]');
const results = document.querySelector('#search-results');
const article = document.querySelector('article');

const split = (text) => text.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? [];
const normalize = (text) => ` ${split(text).join(' ')}`;

// Returns the longest sequence of the query's words in a normalized text. Its last word may be incomplete.
function longestPhrase(words, text) {
  let longest = [];
  for (let start = 0; start < words.length; start++) {
    for (let end = start + longest.length + 1; end <= words.length; end++) {
      const phrase = words.slice(start, end);
      if (!text.includes(` ${phrase.join(' ')}`)) break;
      longest = phrase;
    }
  }
  return longest;
}

// A section matches if it has all words, or three in sequence.
function match(words, section) {
  section.normalized ??= normalize(`${section.title} ${section.text}`);
  const phrase = longestPhrase(words, section.normalized);
  if (phrase.length < 3 && !words.every((word) => section.normalized.includes(` ${word}`))) return [];
  const inTitle = longestPhrase(words, normalize(section.title)).length;
  const isProcedure = /^docs\/(start|migrate|operate|operator)\//.test(section.location);
  return [{ section, phrase, score: 4 * phrase.length + 2 * inTitle + Number(isProcedure) }];
}

function render({ section, phrase }) {
  const element = (name, properties) => Object.assign(document.createElement(name), properties);
  const start = Math.max(0, section.text.search(new RegExp(phrase.join('[\\W_]+'), 'i')) - 60);
  const result = element('p');
  result.append(
    element('a', { href: new URL(section.location, ROOT), textContent: section.title, onclick: () => show(false) }),
    element('small', { textContent: section.location.split('.html')[0] }),
    `…${section.text.slice(start, start + 240)}…`,
  );
  return result;
}

function show(isSearching) {
  results.hidden = !isSearching;
  article.hidden = isSearching;
}

input.addEventListener('input', () => {
  const words = split(input.value).slice(0, QUERY_WORDS_LIMIT);
  const matches = SECTIONS.flatMap((section) => match(words, section)).sort((a, b) => b.score - a.score);
  results.replaceChildren(...matches.slice(0, RESULTS_LIMIT).map(render));
  if (matches.length === 0) results.innerHTML = '<p>No results.</p>';
  show(words.length > 0);
});
