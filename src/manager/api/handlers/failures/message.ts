/**
 * Reduces an error message to what all occurrences of that error have in common. For example,
 * `order 17 timed out after 900 ms` becomes `order … timed out after …`.
 */

import { STATUS_CODES } from 'node:http';

/** Stands for a part that differs between occurrences of one error. */
const BLANK = '…';
/** The rest of a message is ignored, which also bounds the work of the patterns. */
const MAX_CHARS = 1000;
const MAX_WORDS = 24;

/** The number before this is not part of an id or a quantity, as in `500 ms`. */
const STANDS_ALONE = String.raw`(?![\w/-]|[.,]\d| ?(?:ms|s|[kmg]?i?b|bytes|rows|items|records)\b)`;
const STATUS = String.raw`([45]\d\d)${STANDS_ALONE}`;
/**
 * The middle digit of a mail or FTP server's status is at most 5, unlike in the ports 465 and 587. In
 * a reply of several lines, a hyphen follows the status.
 */
const REPLY = String.raw`([45][0-5]\d)(?:-[a-z]|${STANDS_ALONE})`;
const STATUS_PATTERNS = [
  // status code 503, responded with 429
  String.raw`\b(?:http(?:/[\d.]+)?|status(?:[ _]?code)?|code|error|responded|response|replied|answered|returned|received|got|failed)(?: with| was| an?)?["':= ([]{1,3}${STATUS}`,
  // SMTP 421 try later, SMTPError: 550, FTP server said: 530
  String.raw`\b(?:e?smtp[a-z]*|lmtp|ftps?)(?: (?:server|reply|replies|said|says))*["':= ([]{1,3}${REPLY}`,
  // refused: 550-5.1.1 no such user. The second number is a mail server's enhanced status code.
  String.raw`\b([45]\d\d)[ -]#?[45]\.\d{1,3}\.\d{1,3}\b`,
  // Invalid login: 535 wrong password, Message failed: 550-spam, from Nodemailer
  String.raw`\b(?:invalid login|recipients were rejected|(?:message|command) failed): ${REPLY}`,
  // (421, b'try later'), from Python's smtplib
  String.raw`\(([45]\d\d), b['"]`,
  // GET /orders -> 404
  String.raw`\b(?:https?://|(?:GET|POST|PUT|PATCH|DELETE) /)\S* (?:[-=]>|→|-)? ?${STATUS}`,
  // 502: no upstream
  String.raw`^\[?${STATUS}[\]:]?(?: |$)`,
  // upload refused (403)
  String.raw`(?:^| )[([]${STATUS}[)\]]`,
].map((source) => new RegExp(source, 'i'));
const STATUS_BY_PHRASE = new Map(
  Object.entries(STATUS_CODES).flatMap(([status, phrase = '']) =>
    Number(status) >= 400 ? [[phrase, Number(status)] as const] : [],
  ),
);
/** The standard phrase of a status, as in `upload: Bad Gateway`. */
const PHRASE = new RegExp(
  String.raw`(?:^|: |\b[45]\d\d\W{1,3})(${[...STATUS_BY_PHRASE.keys()].join('|')})(?! [a-z]|\w)`,
);

/** The HTTP or SMTP status in a message. A number counts only beside a word such as `status`. */
export function findStatus(message: string): number | null {
  const text = message.slice(0, MAX_CHARS);
  for (const pattern of STATUS_PATTERNS) {
    const status = pattern.exec(text)?.[1];
    if (status !== undefined) return Number(status);
  }
  return STATUS_BY_PHRASE.get(PHRASE.exec(text)?.[1] ?? '') ?? null;
}

/** An HTML page, a validator's list of issues, and all but the first error in any other list. */
const DOCUMENT = /(?:<!doctype|<html|^\[\s*\{|\}(?:,\s*\{|\s*\])).*/is;
/** Quoted text that names the error, not its data: fields of a JSON error, and V8's property. */
const NAMING_QUOTE =
  /"(code|error|type|reason|message)": ?"([^"]*)"|\((reading|setting) '([^']*)'\)/g;
/** Text in any kind of quotes. The apostrophe in `can't` does not open a quote. */
const QUOTE = /(?<![\p{L}\p{N}])(?:"(?:[^"\\]|\\.)*"|'[^']*'|`[^`]*`|“[^”]*”|‘[^’]*’|«[^»]*»)/gu;
/** The details of a database's error, such as `Key (name)=(Ann Lee)`, and `name=value`. */
const ASSIGNED = /=(?:\([^)]*\)|[^\s,;)]+)/g;
/** The words in a date, such as `Mon` and `Jan` in `Mon Jan 5`, and the name of its time zone. */
const DATE_WORDS =
  /\b(?:(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)[a-z]*|(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)[a-z]*(?=,? \d)|(?<=GMT[+-]\d{4} )\([^)]*\))(?=,? (?:\d|[A-Z][a-z]{2,8} \d)|\W*$)/g;
/** The unit after a number. Without units, `900 ms` and `2 seconds` become the same blank. */
const UNITS =
  /(?<=\d) (?:[mµn]?s|(?:milli)?sec(?:ond)?s?|min(?:ute)?s?|h|hours?|days?|bytes?|[kmgt]?i?b|[ap]m)\b/gi;
const WORD = /[^\s"'`()[\]{}<>,;=]+/g;
/**
 * Numbers and ids, e-mail addresses, URLs and paths, host and file names, hashes without a digit.
 */
const VARIABLE_WORD = /[\d@/\\]|\p{L}\.\p{L}|^[a-f]{7,}$/u;
/** A number that follows these words identifies the error, as in `exit code 3`. */
const BEFORE_CODE = /(?:(?:exit|error|with) (?:code|status)|errno|signal):? $/i;
/** A word in front of these phrases is source code, as in `user.save is not a function`. */
const AFTER_EXPRESSION = /^ is not (?:a function|a constructor|iterable|defined)/;
/** Capitalized words inside a sentence, as in `no seat for Ann Lee`. */
const NAMES = /(?<=\p{Ll} )\p{Lu}[\p{Ll}'][\p{L}'-]*(?: \p{Lu}[\p{Ll}'][\p{L}'-]*)*/gu;
/** Nouns that are often followed by a name, as in `user ann is locked` or `for user ann`. */
const ACCOUNT = '(?:user|customer|tenant|account)';
const ACCOUNT_NAMES = new RegExp(
  String.raw`(?<=\b${ACCOUNT} )(?!(?:is|has|was|does|did|could) )[\w-]+(?= (?:is|has|was|does|not)\b)|(?<=\b(?:for|such|unknown) ${ACCOUNT}:? )[\w-]+$`,
  'gi',
);
/** A series of blanks with their brackets, such as `[…], … and …`, which becomes a single blank. */
const BLANKS = /[(<[]?…[)>\]]?(?:(?:[\s,;:]| and )*[(<[]?…[)>\]]?)*/g;

/**
 * Replaces the parts of a message that differ between occurrences of one error. `values` holds the
 * task's own data, such as the strings in its input. With `blanksNames`, capitalized words inside a
 * sentence are treated as names, and are replaced too.
 */
export function normalizeMessage(
  message: string,
  values: readonly string[] = [],
  blanksNames = false,
): string {
  const text = blankValues(message.slice(0, MAX_CHARS).trim(), values)
    .replace(DOCUMENT, ` ${BLANK}`)
    // Remove only the quotes here, so that the next step does not blank out their text.
    .replace(NAMING_QUOTE, '$1$3 $2$4')
    .replace(QUOTE, BLANK)
    .replace(/\s+/g, ' ')
    .replace(ASSIGNED, `=${BLANK}`)
    .replace(DATE_WORDS, BLANK)
    .replace(UNITS, '')
    .replace(ACCOUNT_NAMES, BLANK)
    .replace(WORD, blankWord);

  // In a title such as `Access Denied`, capitals mean nothing.
  const isSentence = /(?:^| )\p{Ll}/u.test(text);
  const withoutNames = blanksNames && isSentence ? text.replace(NAMES, BLANK) : text;
  const words = withoutNames.replace(BLANKS, BLANK).trim().split(' ', MAX_WORDS);
  return words.join(' ');
}

/** Returns BLANK for a word that varies between occurrences, and otherwise the word itself. */
function blankWord(word: string, index: number, text: string): string {
  const mayVary = VARIABLE_WORD.test(word) || isRandom(word) || word.includes(BLANK);
  if (!mayVary) return word;

  const isSmallNumber = /^\d{1,4}[.:]?$/.test(word);
  const namesError = isSmallNumber
    ? BEFORE_CODE.test(text.slice(Math.max(0, index - 16), index))
    : AFTER_EXPRESSION.test(text.slice(index + word.length));
  return namesError ? word : BLANK;
}

/** An id that happens to have no digit: it has more capitals than a name in camel case. */
const isRandom = (word: string): boolean =>
  word.length >= 10 && /[a-z]/.test(word) && word.replace(/[^A-Z]/g, '').length > word.length / 4;

const isAlphanumeric = (char: string | undefined): boolean => /[\p{L}\p{N}]/u.test(char ?? '');

/**
 * Blanks out the values where they occur as whole words. A value that makes up most of the message
 * is kept, because it is probably the error's text and not data.
 */
function blankValues(message: string, values: readonly string[]): string {
  let text = message;
  for (const value of values) {
    const isMostOfMessage = value.length > message.length * 0.7;
    if (isMostOfMessage || !text.includes(value)) continue;

    text = text.replaceAll(value, (found, index: number, whole: string) => {
      const isInsideWord =
        isAlphanumeric(whole[index - 1]) || isAlphanumeric(whole[index + found.length]);
      return isInsideWord ? found : BLANK;
    });
  }
  return text;
}
