// How people write sizes, booleans, names, lists and addresses, and what each spelling
// means. Whether the value is valid for an option is decided in `options/values.ts`.

import { times } from '../../base/durations.ts';

/** Characters of a number with its units. */
const amountCharsMax = 64;

/**
 * `100000` or `100_000`. A comma or a dot is not accepted: it groups digits in some countries and
 * begins a fraction in others.
 */
export function integerIn(text: string): number | undefined {
  const isGrouped = text.length <= amountCharsMax && /^\d+(?:_\d+)+$/.test(text);
  return isGrouped || /^\d+$/.test(text) ? Number(text.replaceAll('_', '')) : undefined;
}

/**
 * The whole bytes of `10MB` or `1.5 GiB`. As in Kubernetes, only units with an `i` are powers of
 * 1024.
 */
export function bytesIn(text: string): number | undefined {
  if (text.length > amountCharsMax) return undefined;
  const match = /^(\d+(?:\.\d+)?) ?(?:([kmgt])(i?)b?|b|bytes?)$/.exec(text.toLowerCase());
  if (match === null) return undefined;
  const [, number = '', prefix, binary] = match;
  const power = prefix === undefined ? 0 : 1 + 'kmgt'.indexOf(prefix);
  return Math.floor(times(number, (binary === 'i' ? 1_024 : 1_000) ** power));
}

export function booleanIn(text: string): boolean | undefined {
  if (/^(?:true|yes|y|on|1)$/i.test(text)) return true;
  return /^(?:false|no|n|off|0)$/i.test(text) ? false : undefined;
}

/**
 * The name that a string spells with other capitals, hyphens or underscores: `mTLS`, `node-id`,
 * `NODE_ID`.
 */
export function nameAmong<Name extends string>(
  names: readonly Name[],
  text: string,
): Name | undefined {
  const letters = lettersOf(text);
  return names.find((name) => lettersOf(name) === letters);
}

function lettersOf(name: string): string {
  return name.replaceAll(/[-_]/g, '').toLowerCase();
}

/** The items between commas or line ends, without blanks around them and without empty ones. */
export function itemsIn(text: string): string[] {
  return text
    .split(/[,\n]/)
    .map((item) => item.trim())
    .filter((item) => item !== '');
}

/**
 * An address without a scheme before it, or a slash or comma after it.
 *
 * @param host what `:PORT` stands for
 */
export function endpointIn(text: string, host: string): string {
  const bare = text.replace(/^(?:https?|grpc|tcp):\/\//i, '').replace(/\/?,?$/, '');
  return /^:\d+$/.test(bare) ? host + bare : bare;
}
