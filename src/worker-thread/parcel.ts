// Serializes the values that one thread sends to the other in one turn of the event loop, as one
// "parcel". Structured cloning would not do: it copies the whole buffer behind every view, and
// drops the code of an error. It would also see a value only when the turn is over, and its owner
// may have changed it by then.
//
// `Packer` copies each value at once. Its structure becomes a list of numbers, which refer to the
// strings and bytes that are stored beside it. Numbers and small byte arrays share one buffer,
// which is transferred. `Unpacker` reads the values back.

import { format } from 'node:util';
import { isKommanderError, UntypedKommanderError } from '../base/errors.ts';

export interface Parcel {
  /** `numberCount` doubles, then the bytes. */
  readonly buffer: ArrayBuffer;
  readonly numberCount: number;
  /** The strings of all values, each string once. */
  readonly texts: readonly string[];
  /**
   * Large arrays of bytes, and the small ones that `buffer` has no space for. They are transferred
   * by themselves.
   */
  readonly blocks: readonly ArrayBuffer[];
  readonly byteLength: number;
}

/**
 * The type tags in a parcel's list of numbers. A number of 0 or more stands for itself. Other
 * values begin with the negative number `~(tag + 16 * size)`. `size` is the length of a list, map
 * or byte array, or else a position in `constants`, `texts` or `blocks`. An object's keys and
 * values follow its tag, and end with the constant `undefined`.
 */
const tags = {
  constant: 0,
  number: 1,
  text: 2,
  bytes: 3,
  block: 4,
  list: 5,
  object: 6,
  map: 7,
  error: 8,
  /**
   * Bytes in a block that they share with others. The number of the block and their offset follow.
   */
  spilled: 9,
  /** Its time in milliseconds follows. */
  date: 10,
} as const;
/**
 * Functions, symbols and big integers are not sent, and arrive as the symbol in this list. No valid
 * argument is one of these, so the node's usual check of its arguments refuses the call.
 */
const constants = [undefined, false, true, null, Symbol('not data')] as const;
const blockBytesMin = 65_536;
/**
 * The most bytes of small arrays in one buffer; further ones spill into blocks. A buffer that grew
 * without a bound would be copied at each step, and never freed.
 */
export const bufferBytesMax = 1_048_576;
/** Bounds the nesting of a value, and thereby detects a cycle. */
const depthMax = 32;
const causesMax = 8;

/** Copies values, until `take` makes a parcel of them. */
export class Packer {
  #numbers = new Float64Array(1_024);
  #numberCount = 0;
  #bytes = new Uint8Array(8_192);
  #byteCount = 0;
  readonly #texts = new Map<string, number>();
  #blocks: ArrayBuffer[] = [];
  /** The block that is being filled with small arrays. */
  #spill: { readonly bytes: Uint8Array; readonly block: number; end: number } | undefined;
  /** The bytes of texts and blocks. */
  #otherBytes = 0;

  get byteLength(): number {
    return 8 * this.#numberCount + this.#byteCount + this.#otherBytes;
  }

  /**
   * Adds the three parts of a message, or nothing.
   * @throws RangeError a cycle; what a getter throws
   */
  add(id: number, head: unknown, body: unknown): void {
    const numberCount = this.#numberCount;
    const byteCount = this.#byteCount;
    try {
      this.#value(id, 0);
      this.#value(head, 0);
      this.#value(body, 0);
    } catch (error) {
      this.#numberCount = numberCount;
      this.#byteCount = byteCount;
      throw error;
    }
  }

  take(): Parcel {
    const { byteLength } = this;
    const numberCount = this.#numberCount;
    const { buffer } = Buffer.allocUnsafeSlow(8 * numberCount + this.#byteCount);
    new Float64Array(buffer, 0, numberCount).set(this.#numbers.subarray(0, numberCount));
    new Uint8Array(buffer).set(this.#bytes.subarray(0, this.#byteCount), 8 * numberCount);
    const parcel = {
      buffer,
      numberCount,
      texts: [...this.#texts.keys()],
      blocks: this.#blocks,
      byteLength,
    };
    this.#numberCount = 0;
    this.#byteCount = 0;
    this.#otherBytes = 0;
    this.#texts.clear();
    this.#blocks = [];
    this.#spill = undefined;
    return parcel;
  }

  #value(value: unknown, depth: number): void {
    if (typeof value === 'number') {
      if (!(value >= 0)) this.#tag(tags.number, 0);
      this.#number(value);
    } else if (value === undefined) this.#tag(tags.constant, 0);
    else if (typeof value === 'string') this.#text(value);
    else if (typeof value === 'boolean') this.#tag(tags.constant, value ? 2 : 1);
    else if (value === null) this.#tag(tags.constant, 3);
    else if (typeof value === 'object') this.#compound(value, depth + 1);
    else this.#tag(tags.constant, 4);
  }

  #compound(value: object, depth: number): void {
    if (depth > depthMax) throw new RangeError(`it has a cycle, or more than ${depthMax} levels`);
    if (Array.isArray(value)) this.#list(tags.list, value, depth);
    else if (value instanceof Uint8Array) this.#copy(value);
    else if (value instanceof Map) this.#list(tags.map, [...value], depth);
    else if (value instanceof Error) this.#list(tags.error, chainOf(value), depth);
    else if (value instanceof Date) {
      this.#tag(tags.date, 0);
      this.#number(value.getTime());
    } else {
      this.#tag(tags.object, 0);
      // Inherited options count as well.
      for (const key in value) {
        this.#text(key);
        this.#value((value as Record<string, unknown>)[key], depth);
      }
      this.#tag(tags.constant, 0);
    }
  }

  #list(tag: number, items: readonly unknown[], depth: number): void {
    this.#tag(tag, items.length);
    for (let at = 0; at < items.length; at++) this.#value(items[at], depth);
  }

  #text(text: string): void {
    let at = this.#texts.get(text);
    if (at === undefined) {
      at = this.#texts.size;
      this.#texts.set(text, at);
      this.#otherBytes += text.length;
    }
    this.#tag(tags.text, at);
  }

  #copy(bytes: Uint8Array): void {
    const { length } = bytes;
    if (length >= blockBytesMin) {
      this.#tag(tags.block, this.#blocks.push(new Uint8Array(bytes).buffer) - 1);
      this.#otherBytes += length;
      return;
    }
    const end = this.#byteCount + length;
    if (end > bufferBytesMax) {
      this.#copyToSpill(bytes);
      return;
    }
    if (end > this.#bytes.length) this.#bytes = copiedInto(new Uint8Array(2 * end), this.#bytes);
    this.#bytes.set(bytes, this.#byteCount);
    this.#byteCount = end;
    this.#tag(tags.bytes, length);
  }

  #copyToSpill(bytes: Uint8Array): void {
    const { length } = bytes;
    if (this.#spill === undefined || this.#spill.end + length > bufferBytesMax) {
      const fresh = new Uint8Array(bufferBytesMax);
      this.#spill = { bytes: fresh, block: this.#blocks.push(fresh.buffer) - 1, end: 0 };
    }
    const spill = this.#spill;
    spill.bytes.set(bytes, spill.end);
    this.#tag(tags.spilled, length);
    this.#number(spill.block);
    this.#number(spill.end);
    spill.end += length;
    this.#otherBytes += length;
  }

  #tag(tag: number, size: number): void {
    this.#number(~(tag + 16 * size));
  }

  #number(value: number): void {
    if (this.#numberCount === this.#numbers.length)
      this.#numbers = copiedInto(new Float64Array(2 * this.#numberCount), this.#numbers);
    this.#numbers[this.#numberCount++] = value;
  }
}

function copiedInto<List extends Uint8Array | Float64Array>(larger: List, items: List): List {
  larger.set(items);
  return larger;
}

/** Returns the values of a parcel in their order. Arrays of bytes are views of the parcel. */
export class Unpacker {
  readonly #parcel: Parcel;
  readonly #numbers: Float64Array;
  #numberAt = 0;
  #byteAt: number;

  constructor(parcel: Parcel) {
    this.#parcel = parcel;
    this.#numbers = new Float64Array(parcel.buffer, 0, parcel.numberCount);
    this.#byteAt = this.#numbers.byteLength;
  }

  get isDone(): boolean {
    return this.#numberAt === this.#numbers.length;
  }

  next(): unknown {
    const first = this.#numbers[this.#numberAt++] as number;
    if (first >= 0) return first;
    const size = ~first >> 4;
    switch (~first & 15) {
      case tags.constant:
        return constants[size];
      case tags.number:
        return this.#numbers[this.#numberAt++];
      case tags.text:
        return this.#parcel.texts[size];
      case tags.bytes:
        this.#byteAt += size;
        return new Uint8Array(this.#parcel.buffer, this.#byteAt - size, size);
      case tags.block:
        return new Uint8Array(this.#parcel.blocks[size] as ArrayBuffer);
      case tags.spilled: {
        const block = this.#parcel.blocks[this.next() as number] as ArrayBuffer;
        return new Uint8Array(block, this.next() as number, size);
      }
      case tags.date:
        return new Date(this.#numbers[this.#numberAt++] as number);
      case tags.list:
        return this.#list(size);
      case tags.object:
        return this.#object();
      case tags.map:
        return new Map(this.#list(size) as [unknown, unknown][]);
      default:
        return (this.#list(size) as (ErrorFacts | string)[]).reduceRight(errorOf, undefined);
    }
  }

  #list(length: number): unknown[] {
    const items = new Array<unknown>(length);
    for (let at = 0; at < length; at++) items[at] = this.next();
    return items;
  }

  #object(): object {
    let object: Record<string, unknown> = {};
    for (let key = this.next(); typeof key === 'string'; key = this.next()) {
      // `__proto__` is a valid node id, and an assignment to that key would change the prototype.
      if (key === '__proto__') object = { ...object, [key]: this.next() };
      else object[key] = this.next();
    }
    return object;
  }
}

interface ErrorFacts {
  readonly message: string;
  /** Name, stack, and fields such as the code of a system error. */
  readonly fields: object;
  readonly typed: Pick<UntypedKommanderError, 'code' | 'details' | 'mayHaveCommitted'> | undefined;
}

/** An error and its causes. */
function chainOf(error: Error): (ErrorFacts | string)[] {
  const chain: (ErrorFacts | string)[] = [];
  let each: unknown = error;
  for (; each instanceof Error && chain.length <= causesMax; each = each.cause) {
    const { name, message, stack } = each;
    const simple = Object.entries(each).filter(([, value]) => Object(value) !== value);
    const typed = isKommanderError(each)
      ? { code: each.code, details: each.details, mayHaveCommitted: each.mayHaveCommitted }
      : undefined;
    chain.push({ message, fields: { ...Object.fromEntries(simple), name, stack }, typed });
  }
  return each === undefined ? chain : [...chain, format('%s', each)];
}

function errorOf(cause: unknown, facts: ErrorFacts | string): unknown {
  if (typeof facts === 'string') return facts;
  const { message, fields, typed } = facts;
  const options = cause === undefined ? {} : { cause };
  const error = typed
    ? new UntypedKommanderError(message, { ...typed, ...options })
    : new Error(message, options);
  return Object.assign(error, fields);
}
