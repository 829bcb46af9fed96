/*
 * Works on JSON as text, for values that only pass through. JavaScript would change Python's
 * `{"42": 1.0, "7": 0.5}` into `{"7": 0.5, "42": 1}` by parsing it. Every text must be valid JSON.
 */

/** The index of the quote that ends a string. `from` is the index after its opening quote. */
export function findClosingQuote(text: string, from: number): number {
  let index = from;
  while (text[index] !== '"') index += text[index] === '\\' ? 2 : 1;
  return index;
}

/**
 * Removes white space, and writes each string as JSON.stringify does. The search for secrets relies
 * on that spelling, and would miss a secret in which PHP has written `/` as `\/`.
 */
export function compactJson(text: string): string {
  if (!/\s|\\[u/]/.test(text)) return text;

  const quoteOrSpace = /"|\s+/g;
  let result = '';
  let copied = 0;
  for (let match = quoteOrSpace.exec(text); match !== null; match = quoteOrSpace.exec(text)) {
    let replacement = '';
    if (match[0] === '"') {
      quoteOrSpace.lastIndex = findClosingQuote(text, quoteOrSpace.lastIndex) + 1;
      const string = text.slice(match.index, quoteOrSpace.lastIndex);
      if (!string.includes('\\')) continue;
      replacement = JSON.stringify(JSON.parse(string));
    }

    result += text.slice(copied, match.index) + replacement;
    copied = quoteOrSpace.lastIndex;
  }
  return result + text.slice(copied);
}

/** The text of a field of an object. As in JSON.parse, the last field of that name counts. */
export function readFieldText(object: string, name: string): string | undefined {
  const token = /["{}[\],:]/g;
  let depth = 0;
  let keyStart = 0;
  let valueStart = -1;
  let found: string | undefined;

  for (let match = token.exec(object); match !== null; match = token.exec(object)) {
    const { 0: character, index } = match;
    if (character === '"') {
      token.lastIndex = findClosingQuote(object, index + 1) + 1;
      keyStart = index;
    } else if (character === '{' || character === '[') {
      depth++;
    } else if (depth > 1) {
      if (character === '}' || character === ']') depth--;
    } else if (character === ':') {
      valueStart = JSON.parse(object.slice(keyStart, index)) === name ? index + 1 : -1;
    } else if (valueStart >= 0) {
      found = object.slice(valueStart, index);
    }
  }
  return found;
}

/** The texts of the items of an array. */
export function listItemTexts(array: string): string[] {
  const token = /["{}[\],]/g;
  const items: string[] = [];
  let depth = 0;
  let start = array.indexOf('[') + 1;

  for (let match = token.exec(array); match !== null; match = token.exec(array)) {
    const { 0: character, index } = match;
    if (character === '"') {
      token.lastIndex = findClosingQuote(array, index + 1) + 1;
    } else if (character === '{' || character === '[') {
      depth++;
    } else if (depth > 1) {
      if (character !== ',') depth--;
    } else {
      const item = array.slice(start, index).trim();
      if (item !== '') items.push(item);
      start = index + 1;
    }
  }
  return items;
}
