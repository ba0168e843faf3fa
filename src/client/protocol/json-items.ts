// For an import of keys: splits a stream of JSON documents into items, without keeping a whole
// document in memory. The items of an array are its objects, and those of an answer of etcd are the
// objects in its `kvs`. Any other object is an item itself. Only strings and brackets are followed
// here; `JSON.parse` checks the rest.

import { badLine, HeldText, type TextItem } from './text-lines.ts';

const blanks = ' \t\n\r';
/** A byte order mark, and the Ctrl-Z with which programs of Windows end a file. */
const ignoredMarkers = '\ufeff\u001a';

/** The array whose items are being cut. */
interface List {
  readonly depth: number;
  last: '[' | 'item' | ',';
}

/** Whether a file that begins with this text is made of documents, and not of lines. */
export function beginsDocument(head: string): boolean {
  return /^\s*(?:\[|\{[ \t]*(?:[\r\n]|"(?:header|kvs|count|more)"))/.test(head);
}

export class JsonCutter {
  /** The number of the line that is being read. */
  line = 1;
  /** Where the item or document began whose text is held. */
  #firstLine = 1;
  #itemCount = 0;
  #depth = 0;
  #list: List | undefined;
  /** The text of an answer of etcd up to its `kvs`. */
  #head: string | undefined;
  #isInString = false;
  #isEscaped = false;
  #lastChar = '';
  readonly #buffered = new HeldText();

  /** @throws INVALID_LINE */
  *itemsOf(piece: string): Generator<TextItem, void> {
    let start = 0;
    for (let at = 0; at < piece.length; at++) {
      const char = piece.charAt(at);
      if (char === '\r' || (char === '\n' && this.#lastChar !== '\r')) {
        if (this.#isInString) throw badLine(this, 'a string lacks its closing quote');
        this.line += 1;
      }
      this.#lastChar = char;
      if (this.#isInString) {
        this.#isInString = this.#isEscaped || char !== '"';
        this.#isEscaped = !this.#isEscaped && char === '\\';
        continue;
      }
      if (!this.#isBuffering()) {
        start = at;
        this.#passBetween(char);
      } else if (char === '"') this.#isInString = true;
      else if (char === '{' || char === '[') {
        this.#depth += 1;
        if (char === '{' || this.#depth > 2 || this.#list || this.#head) continue;
        this.#openArray(piece.slice(start, at));
        start = at;
      } else if (char === '}' || char === ']') {
        this.#depth -= 1;
        if (!this.#isBuffering()) yield this.#itemEndingWith(piece.slice(start, at + 1));
      }
    }
    if (this.#isBuffering()) this.#buffered.append(piece.slice(start), this.#firstLine);
  }

  /** @throws INVALID_LINE */
  end(): TextItem[] {
    if (this.#depth === 0) return [];
    throw badLine(this, 'the file ends in the middle of its JSON; was it cut off?');
  }

  #isBuffering(): boolean {
    return this.#depth > (this.#list?.depth ?? 0);
  }

  /** Takes a character between documents, or between the items of a list. */
  #passBetween(char: string): void {
    const list = this.#list;
    if (blanks.includes(char) || (list === undefined && ignoredMarkers.includes(char))) return;
    if (char === '{' && list?.last !== 'item') {
      this.#depth += 1;
      this.#firstLine = this.line;
    } else if (char === '[' && list === undefined) {
      this.#depth = 1;
      this.#list = { depth: 1, last: '[' };
    } else if (char === ',' && list?.last === 'item') list.last = ',';
    else if (char === ']' && list !== undefined && list.last !== ',') {
      this.#depth -= 1;
      this.#list = undefined;
    } else {
      const place = { line: this.line, ...(list && { item: this.#itemCount + 1 }) };
      const expected =
        list?.last === 'item'
          ? '"," or "]" before it'
          : 'an object, such as {"key":"a","value":"b"}';
      throw badLine(place, `expected ${expected}`);
    }
  }

  /** An array begins in the outermost object, after this text. */
  #openArray(before: string): void {
    const head = this.#buffered.take(before, this.#firstLine);
    if (!/"kvs"\s*:$/.test(head))
      throw badLine(this, 'the keys must be in the outermost array, or in "kvs" as etcd has them');
    this.#head = `${head}[`;
    this.#list = { depth: 2, last: '[' };
  }

  #itemEndingWith(end: string): TextItem {
    const [line, head, list] = [this.#firstLine, this.#head, this.#list];
    const text = this.#buffered.take(end, line);
    if (list === undefined) {
      this.#head = undefined;
      return { line, text: (head ?? '') + text };
    }
    list.last = 'item';
    this.#itemCount += 1;
    return { line, item: this.#itemCount, text, isOfEtcd: head !== undefined };
  }
}
