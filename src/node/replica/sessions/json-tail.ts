// Finds the JSON object or array at the end of some data, such as a typed command or a value of the
// key-value store, and hashes it without regard to white space and the order of properties. Numbers
// and strings count as they are spelt, because parsing would make large numbers equal. The cached
// responses of writes store the hash (`fingerprint.ts`), so it must never change.

export interface JsonTail {
  /** The offset of the opening bracket. */
  readonly start: number;
  /** 32 bits. */
  readonly hash: number;
}

/** JSON that is nested deeper is treated as plain bytes. */
export const jsonDepthMax = 128;

const [quote, comma, backslash] = [0x22, 0x2c, 0x5c];
const [arrayStart, arrayEnd, objectStart, objectEnd] = [0x5b, 0x5d, 0x7b, 0x7d];
const seed = 0x811c_9dc5;

interface Level {
  readonly isObject: boolean;
  /** The hash of what follows this object or array in the property or array around it. */
  readonly outerHash: number;
  /** The sum of the hashes of the properties so far, which is the same in any order. */
  sum: number;
}

/**
 * Undefined if the data does not end with JSON. The data is read backwards, so what comes before
 * the JSON does not matter.
 *
 * @param isValid the data is known to be JSON
 */
export function jsonTail(data: Uint8Array, isValid = false): JsonTail | undefined {
  const levels: Level[] = [];
  let hash = seed;
  let isInString = false;
  for (let at = data.length - 1; at >= 0; at--) {
    const byte = data[at] as number;
    if (byte === quote && !isEscaped(data, at)) isInString = !isInString;
    if (!isInString && byte <= 0x20) continue;
    if (!isInString && (byte === objectEnd || byte === arrayEnd)) {
      if (levels.length === jsonDepthMax) return undefined;
      levels.push({ isObject: byte === objectEnd, outerHash: hash, sum: 0 });
      hash = seed;
      continue;
    }
    const level = levels[levels.length - 1];
    if (level === undefined) return undefined;
    if (!isInString && (byte === objectStart || byte === arrayStart)) {
      levels.pop();
      hash = folded(folded(level.outerHash, byte), level.sum + hash);
      if (levels.length === 0)
        return isValid || isJson(data.subarray(at)) ? { start: at, hash: hash >>> 0 } : undefined;
    } else if (!isInString && byte === comma && level.isObject) {
      level.sum = (level.sum + hash) | 0;
      hash = seed;
    } else hash = folded(hash, byte);
  }
  return undefined;
}

function isEscaped(data: Uint8Array, at: number): boolean {
  let first = at;
  while (data[first - 1] === backslash) first -= 1;
  return (at - first) % 2 === 1;
}

/**
 * Mixes well enough that a sum of hashes changes when values change places. The constants are those
 * of MurmurHash3.
 */
function folded(hash: number, word: number): number {
  const half = Math.imul(hash ^ word, 0x85eb_ca6b);
  const whole = Math.imul(half ^ (half >>> 13), 0xc2b2_ae35);
  return whole ^ (whole >>> 16);
}

function isJson({ buffer, byteOffset, byteLength }: Uint8Array): boolean {
  try {
    JSON.parse(Buffer.from(buffer, byteOffset, byteLength).toString('latin1'));
    return true;
  } catch (error) {
    if (error instanceof SyntaxError) return false;
    throw error;
  }
}
