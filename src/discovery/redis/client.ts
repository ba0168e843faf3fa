// The part of the optional package `redis` that is used. The package is loaded only when a
// discovery opens. Its types are declared here, so that users of this library can compile without
// it.

import { KommanderError } from '../../base/errors.ts';

/** What the package exports. */
export interface RedisBinding {
  createClient(options: {
    readonly url: string;
    readonly RESP: 2;
    readonly socket: {
      readonly reconnectStrategy: false;
      readonly connectTimeout: number;
      /** Which of several servers behind one address is meant (TLS). */
      readonly servername?: string;
    };
    readonly disableClientInfo: true;
    readonly disableOfflineQueue: true;
    readonly commandsQueueMaxLength: number;
  }): RedisClient;
}

export interface RedisClient {
  /** A client without a listener for errors ends the process. */
  on(event: 'error' | 'connect', listener: (error?: unknown) => void): unknown;
  connect(): Promise<unknown>;
  sendCommand(command: readonly string[]): Promise<unknown>;
  /** Pending commands reject. Throws when the client is already closed. */
  destroy(): void;
  readonly isOpen: boolean;
}

/** The name has no literal type, so that the compiler does not need the types of the package. */
const packageName: string = 'redis';
const installCommand = `npm install ${packageName}`;

/**
 * Loads `redis`.
 *
 * @throws MISSING_DEPENDENCY it is not installed
 */
export async function importRedis(
  load: () => Promise<RedisBinding> = () =>
    import(/* webpackIgnore: true */ /* @vite-ignore */ packageName),
): Promise<RedisBinding> {
  try {
    return await load();
  } catch (cause) {
    throw new KommanderError(
      `discovery through Redis needs the package ${packageName}: ${installCommand}`,
      { code: 'MISSING_DEPENDENCY', details: { install: installCommand }, cause },
    );
  }
}
