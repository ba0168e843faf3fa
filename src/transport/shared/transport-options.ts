// Options of the gRPC and the REST transport: ranges and defaults.

import { randomInt } from 'node:crypto';
import { KommanderError } from '../../base/errors.ts';
import { protocolVersionMax, protocolVersionMin } from '../protocol/handshake.ts';
import { checkedSecurity, type SecurityOptions } from '../security/security-options.ts';

/** Options of the gRPC and the REST transport. All have defaults. */
export interface NetworkTransportOptions {
  /**
   * How nodes and clients authenticate, and whether connections are encrypted. Default: neither, and the node may listen only
   * on loopback addresses. All nodes need the same mode.
   */
  readonly security?: SecurityOptions;
  /**
   * Size limit of a frame, and so of an item, in bytes: 64 KiB … 64 MiB (default 4 MiB + 256 KiB). The largest append must fit:
   * the node's `appendBytesMax` and `entryBytesMax` plus a few bytes per entry. All nodes need the same value.
   */
  readonly frameBytesMax?: number;
  /** Frames queued per peer and lane, 1 … 1_000_000 (default 4_096). Further frames are dropped. */
  readonly outboxFramesMax?: number;
  /** Bytes queued per peer and lane, 64 KiB … 1 GiB (default 32 MiB). Further frames are dropped. */
  readonly outboxBytesMax?: number;
  /** HTTP/2 flow-control window of sessions and streams in bytes, 64 KiB … 1 GiB (default 16 MiB). */
  readonly windowBytes?: number;
  /** Timeout for connecting and for the handshake in milliseconds, 10 … 60_000 (default 2_000). */
  readonly connectTimeoutMs?: number;
  /** Milliseconds between two PINGs, 10 … 60_000 (default 1_000). After three unanswered ones the connection is closed. */
  readonly keepAliveMs?: number;
  /** Milliseconds before the second attempt to connect, 1 … 60_000 (default 50); doubled after every failure. */
  readonly backoffMsMin?: number;
  /** Longest pause between attempts in milliseconds, at least `backoffMsMin`, up to 600_000 (default 1_000). */
  readonly backoffMsMax?: number;
  /** Limit of inbound connections, 1 … 65_536 (default 1_024). */
  readonly inboundSessionsMax?: number;
  /**
   * The newest protocol version that this node uses, 1 … 2 (default 2). Two nodes use the newest version that both support, so
   * an upgrade needs no setting. A lower value keeps the cluster at the older version for the time being.
   */
  readonly protocolVersionMax?: number;
  /** Seed of the jitter between attempts to connect (default: random). */
  readonly seed?: number;
}

export interface NetworkSettings extends Required<Omit<NetworkTransportOptions, 'security'>> {
  readonly security: SecurityOptions | undefined;
}

/** @throws INVALID_OPTION */
export function checkedOptions(options: NetworkTransportOptions): NetworkSettings {
  for (const option of Object.keys(options))
    if (!optionNames.has(option)) throw invalid(option, 'it is not known');
  const { security } = options;
  const backoffMsMin = integer(options, 'backoffMsMin', [1, 60_000, 50]);
  return {
    security: security === undefined ? undefined : checkedSecurity(security),
    frameBytesMax: integer(options, 'frameBytesMax', [65_536, 67_108_864, 4_456_448]),
    outboxFramesMax: integer(options, 'outboxFramesMax', [1, 1_000_000, 4_096]),
    outboxBytesMax: integer(options, 'outboxBytesMax', [65_536, 1_073_741_824, 33_554_432]),
    windowBytes: integer(options, 'windowBytes', [65_536, 1_073_741_824, 16_777_216]),
    connectTimeoutMs: integer(options, 'connectTimeoutMs', [10, 60_000, 2_000]),
    keepAliveMs: integer(options, 'keepAliveMs', [10, 60_000, 1_000]),
    backoffMsMin,
    backoffMsMax: integer(options, 'backoffMsMax', [
      backoffMsMin,
      600_000,
      Math.max(backoffMsMin, 1_000),
    ]),
    inboundSessionsMax: integer(options, 'inboundSessionsMax', [1, 65_536, 1_024]),
    protocolVersionMax: integer(options, 'protocolVersionMax', [
      protocolVersionMin,
      protocolVersionMax,
      protocolVersionMax,
    ]),
    seed: integer(options, 'seed', [0, Number.MAX_SAFE_INTEGER, randomInt(0x7fff_ffff)]),
  };
}

const optionNames: ReadonlySet<string> = new Set<keyof NetworkTransportOptions>([
  'security',
  'frameBytesMax',
  'outboxFramesMax',
  'outboxBytesMax',
  'windowBytes',
  'connectTimeoutMs',
  'keepAliveMs',
  'backoffMsMin',
  'backoffMsMax',
  'inboundSessionsMax',
  'protocolVersionMax',
  'seed',
]);

type NumberOption = Exclude<keyof NetworkTransportOptions, 'security'>;

function integer(
  options: NetworkTransportOptions,
  option: NumberOption,
  [min, max, fallback]: readonly [min: number, max: number, fallback: number],
): number {
  const value = options[option] ?? fallback;
  if (Number.isSafeInteger(value) && value >= min && value <= max) return value;
  throw invalid(option, `${String(value)} is not an integer from ${min} to ${max}`);
}

function invalid(option: string, why: string): KommanderError {
  return new KommanderError(`transport, option ${option}: ${why}`, {
    code: 'INVALID_OPTION',
    details: { option },
  });
}
