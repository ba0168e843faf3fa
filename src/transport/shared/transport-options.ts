// Options of the network transports: ranges and defaults. A frame is a batch of messages for one
// peer. A lane is a traffic class (control, bulk or snapshot) with its own connection.

import { randomInt } from 'node:crypto';
import {
  aFunction,
  type OptionTable,
  settingsOf,
  type WithDefaults,
} from '../../base/option-table.ts';
import { ownOptions } from '../../base/own-options.ts';
import { protocolVersionMax, protocolVersionMin } from '../../base/release.ts';
import type { Authenticate } from '../../ports/authenticate.ts';
import { checkedSecurity, type SecurityOptions } from '../security/security-options.ts';

/**
 * Options of the network transports. All have defaults, which are in
 * [the table of options](docs/reference/options.md#transports).
 */
export interface NetworkTransportOptions {
  /**
   * How nodes and clients authenticate, and whether connections are encrypted: see
   * [security](docs/reference/security.md). All nodes need the same mode. Default: no
   * authentication, and loopback addresses only.
   */
  readonly security?: SecurityOptions;
  /**
   * [Decides which programs may call the node](docs/reference/security.md#your-own-authentication),
   * and what they may do. With it, their calls need no signature by the shared secret. Default:
   * whoever passes `security` may make every call.
   */
  readonly authenticate?: Authenticate;
  /**
   * Bytes of one frame. It must be 64 KiB more than the `appendBytesMax` and `entryBytesMax` of
   * every node. Range: 64 KiB to 64 MiB. Default: 4,352 KiB.
   */
  readonly frameBytesMax?: number;
  /**
   * Frames that wait per peer and lane; more are dropped. Range: 1 to 1,000,000. Default: 4,096.
   */
  readonly outboxFramesMax?: number;
  /**
   * Bytes that wait per peer and lane; more are dropped. Range: 64 KiB to 1 GiB. Default: 32 MiB.
   */
  readonly outboxBytesMax?: number;
  /** Flow-control window of gRPC and REST. Range: 64 KiB to 1 GiB. Default: 16 MiB. */
  readonly windowBytes?: number;
  /** Milliseconds for connecting, and for the handshake. Range: 10 to 60,000. Default: 2,000. */
  readonly connectTimeoutMs?: number;
  /**
   * Milliseconds between two PINGs; three unanswered ones end a connection. Range: 10 to 60,000.
   * Default: 1,000.
   */
  readonly keepAliveMs?: number;
  /**
   * Milliseconds before the second attempt to connect; doubled after every failure. Range: 1 to
   * 60,000. Default: 50.
   */
  readonly backoffMsMin?: number;
  /**
   * Milliseconds of the longest pause between attempts. Range: 1 to 600,000, and at least
   * `backoffMsMin`. Default: 1,000, or `backoffMsMin` if that is more.
   */
  readonly backoffMsMax?: number;
  /** Connections that others may have open to this node. Range: 1 to 65,536. Default: 1,024. */
  readonly inboundSessionsMax?: number;
  /**
   * Newest [protocol](docs/internals/wire-format.md#versions) that this node uses. This release
   * has only one. Range: 2 to 2. Default: 2.
   */
  readonly protocolVersionMax?: number;
  /**
   * Seed of the jitter between attempts to connect. Range: 0 to 9,007,199,254,740,991. Default:
   * random.
   */
  readonly seed?: number;
}

type PublicSettings = WithDefaults<NetworkTransportOptions, 'security' | 'authenticate'>;

/** What `openNode` and `kommander serve` tell their transport besides. */
export interface UnaskedPort {
  /** The node is a cluster of one by default, and was given no address: see `unasked-port.ts`. */
  readonly _isUnasked?: boolean | undefined;
}

export type NetworkSettings = PublicSettings & UnaskedPort;

const kib = 1_024;
const mib = 1_048_576;

export const transportOptionTable: OptionTable<PublicSettings> = {
  security: {
    expected: 'an object with a mode and its options',
    accepts: (security) => checkedSecurity(security as SecurityOptions) !== undefined,
  },
  authenticate: aFunction,
  frameBytesMax: { min: 64 * kib, max: 64 * mib, byDefault: 4 * mib + 256 * kib, allowsNull: true },
  outboxFramesMax: { min: 1, max: 1_000_000, byDefault: 4_096, allowsNull: true },
  outboxBytesMax: { min: 64 * kib, max: 1_024 * mib, byDefault: 32 * mib, allowsNull: true },
  windowBytes: { min: 64 * kib, max: 1_024 * mib, byDefault: 16 * mib, allowsNull: true },
  connectTimeoutMs: { min: 10, max: 60_000, byDefault: 2_000, allowsNull: true },
  keepAliveMs: { min: 10, max: 60_000, byDefault: 1_000, allowsNull: true },
  backoffMsMin: { min: 1, max: 60_000, byDefault: 50, allowsNull: true },
  backoffMsMax: {
    min: 1,
    max: 600_000,
    atLeast: { option: 'backoffMsMin' },
    deriveDefault: ({ backoffMsMin }) => Math.max(backoffMsMin, 1_000),
    allowsNull: true,
  },
  inboundSessionsMax: { min: 1, max: 65_536, byDefault: 1_024, allowsNull: true },
  protocolVersionMax: {
    min: protocolVersionMin,
    max: protocolVersionMax,
    byDefault: protocolVersionMax,
    advice: 'this release lacks protocol 1: remove the option, on every node',
    allowsNull: true,
  },
  seed: {
    min: 0,
    max: Number.MAX_SAFE_INTEGER,
    deriveDefault: () => randomInt(0x7fff_ffff),
    allowsNull: true,
  },
};

/** @throws INVALID_OPTION */
export function checkedOptions(given: NetworkTransportOptions & UnaskedPort): NetworkSettings {
  const { _isUnasked, ...options } = ownOptions(given, Object.keys(transportOptionTable));
  const settings = settingsOf(transportOptionTable, options, { owner: 'a transport' });
  return {
    ...settings,
    security: settings.security && checkedSecurity(settings.security),
    ...(_isUnasked && { _isUnasked }),
  };
}
