// The options of a node that has a data directory: their public type, and the table of those that
// `NodeOptions` lacks. `defaults.ts` turns them into `NodeOptions`.

import { resizeRows } from '../base/node-limits.ts';
import { aFunction, aPath, type OptionTable } from '../base/option-table.ts';
import { isObject } from '../base/plain-object.ts';
import type { HttpOptions } from '../node/shared/api/http.ts';
import type { NodeOptions } from '../node/shared/api/options.ts';
import { ownNodeOptions } from '../node/shared/own-options.ts';
import type { Authenticate } from '../ports/authenticate.ts';
import type { SecurityOptions } from '../transport/security/security-options.ts';

type Derived = 'nodeId' | 'listen' | 'wal' | 'transport';

/** The options of `openNode` with a data directory. Every other option overrides its default. */
export interface StartOptions
  extends DirectoryOptions,
    ServingOptions,
    Omit<NodeOptions, Derived>,
    Partial<Pick<NodeOptions, Derived>> {}

/** What runs beside a node, and uses only its public methods. */
export interface ServingOptions {
  /**
   * Opens [an HTTP port](docs/build/client.md) for services, the dashboard, probes, metrics and the
   * command line, such as `{ listen: ':7101' }`.
   */
  readonly http?: HttpOptions | undefined;
  /**
   * [Splits a partition](docs/operate/partitions.md#automatic-splits-and-merges) of a keyed service
   * whose state is larger, and merges small ones. The same on every node. Range: 64 KiB to 1 TiB.
   */
  readonly splitBytes?: number | undefined;
  /**
   * Splits a partition of a keyed service that gets more commands in a second than this. Range: 10
   * to 10,000,000.
   */
  readonly splitWritesPerSecond?: number | undefined;
  /**
   * Automatic merges leave each service this many partitions. Range: 1 to 65,535. Default:
   * `partitions`, or 1.
   */
  readonly partitionsMin?: number | undefined;
}

export const servingOptionTable: OptionTable<ServingOptions> = {
  http: { expected: "an object, such as { listen: ':7101' }", accepts: isObject, isSecret: true },
  ...resizeRows,
};

export interface DirectoryOptions {
  /**
   * The directory of this node's log, snapshots and crash reports. It is created if needed, and
   * locked.
   */
  readonly data: string;
  /**
   * The same on every node. It authenticates nodes and signs their messages, but does not encrypt
   * them. A node that other hosts can reach needs `secret` or `security`.
   */
  readonly secret?: string | undefined;
  /** Instead of `secret`: [TLS, or secrets that can be replaced](docs/operate/security.md). */
  readonly security?: SecurityOptions | undefined;
  /**
   * [Decides which programs may call the node](docs/reference/security.md#your-own-authentication),
   * for example by a JWT, and what they may do.
   */
  readonly authenticate?: Authenticate | undefined;
}

export const directoryOptionTable: OptionTable<DirectoryOptions> = {
  data: { ...aPath("the path of a directory, such as './data'"), isRequired: true },
  secret: {
    expected: 'a string of at least 32 characters',
    accepts: (secret) => typeof secret === 'string' && secret.length >= 32,
    isSecret: true,
  },
  security: { expected: 'an object with a mode', accepts: isObject, isSecret: true },
  authenticate: aFunction,
};

/** A plain copy of the options of `openNode`, with those that are inherited. */
export function ownStartOptions<Options extends object>(given: Options): Options {
  return ownNodeOptions(given, Object.keys({ ...directoryOptionTable, ...servingOptionTable }));
}
