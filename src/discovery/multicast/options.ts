// The options of the discovery by multicast.

import { isIP, isIPv4 } from 'node:net';
import {
  aName,
  type OptionTable,
  settingsOf,
  type TestRule,
  type WithDefaults,
} from '../../base/option-table.ts';

/** Where `multicastDiscovery` announces its node, and whose announcements it accepts. */
export interface MulticastOptions {
  /** Where nodes announce themselves. Default: `'239.0.0.222'`. */
  readonly group?: string;
  /** UDP port; several processes on a host can share it. Range: 1 to 65,535. Default: 1,900. */
  readonly port?: number;
  /** Nodes with another cluster name are ignored. Default: `'kommander'`. */
  readonly cluster?: string;
  /**
   * Network interfaces to use, by address or by name. Default: all that are up, at most 64; IPv6:
   * not loopback.
   */
  readonly interfaces?: readonly string[];
  /**
   * The first secret signs announcements, and each is accepted. Clocks must then agree to 30 s.
   * Default: no signatures.
   */
  readonly secrets?: readonly string[];
  /** Milliseconds between two announcements. Range: 20 to 60,000. Default: 1,000. */
  readonly intervalMs?: number;
  /**
   * Milliseconds after which a silent node is forgotten. Range: 60 to 600,000, and at least 3 ×
   * `intervalMs`. Default: 5,000, or 5 × `intervalMs` if that is more.
   */
  readonly expiryMs?: number;
}

type CheckedOptions = WithDefaults<MulticastOptions, 'interfaces'>;

export interface MulticastSettings extends CheckedOptions {
  readonly family: 4 | 6;
}

export const multicastOptionTable: OptionTable<CheckedOptions> = {
  group: {
    expected: 'an address of 224.0.0.0/4 or ff00::/8',
    accepts: isMulticastAddress,
    byDefault: '239.0.0.222',
  },
  port: { min: 1, max: 65_535, byDefault: 1_900, allowsNull: true },
  cluster: { ...aName, byDefault: 'kommander' },
  interfaces: textList({ count: [1, 64], length: [1, 64] }),
  secrets: { ...textList({ count: [0, 2], length: [16, 1_024] }), byDefault: [], isSecret: true },
  intervalMs: { min: 20, max: 60_000, byDefault: 1_000, allowsNull: true },
  expiryMs: {
    min: 60,
    max: 600_000,
    atLeast: { option: 'intervalMs', times: 3 },
    deriveDefault: ({ intervalMs }) => Math.max(5_000, 5 * intervalMs),
    allowsNull: true,
  },
};

/** Options with every default filled in. @throws INVALID_OPTION */
export function checkedMulticastOptions(options: MulticastOptions): MulticastSettings {
  const { interfaces, secrets, ...checked } = settingsOf(multicastOptionTable, options);
  const family = isIPv4(checked.group) ? 4 : 6;
  return { ...checked, family, interfaces: interfaces && [...interfaces], secrets: [...secrets] };
}

function isMulticastAddress(group: unknown): boolean {
  if (typeof group !== 'string' || isIP(group) === 0) return false;
  if (!isIPv4(group)) return group.toLowerCase().startsWith('ff');
  const first = Number(group.split('.')[0]);
  return first >= 224 && first <= 239;
}

type Bounds = readonly [min: number, max: number];

function textList({ count, length }: Readonly<Record<'count' | 'length', Bounds>>): TestRule {
  const isWithin = (value: number, [min, max]: Bounds): boolean => value >= min && value <= max;
  const isText = (text: unknown): boolean =>
    typeof text === 'string' && isWithin(text.length, length);
  return {
    expected: `a list of ${count.join(' to ')} strings of ${length.join(' to ')} characters each`,
    accepts: (texts) =>
      Array.isArray(texts) && isWithin(texts.length, count) && texts.every(isText),
  };
}
