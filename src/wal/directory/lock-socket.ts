// The second lock of a store, on Linux: a socket in the abstract namespace, named after the
// directory. Unlike the lock on the file `LOCK`, the socket stays taken until its holder closes it
// or the process ends. The socket cannot replace the file lock: processes in another network
// namespace do not see it.

import { once } from 'node:events';
import { type BigIntStats, closeSync, fstatSync, openSync, statSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import process from 'node:process';

/** Versions of Node.js differ in how they pad a shorter name. */
const nameLength = 107;

/**
 * Takes the socket of the directory `path`. Where there are no such sockets, or they are forbidden,
 * it takes nothing.
 *
 * @param purpose distinguishes several locks of one directory; empty for that of a log store
 * @returns the function that frees the socket; undefined if somebody else has the socket
 */
export async function tryTakeSocket(path: string, purpose = ''): Promise<(() => void) | undefined> {
  if (process.platform !== 'linux') return () => {};
  // While the directory is open, no other directory gets its inode number.
  const directory = openSync(path, 'r');
  const server = createServer((socket) => socket.destroy()).unref();
  try {
    server.listen({
      path: nameOf(fstatSync(directory, { bigint: true }), purpose),
      exclusive: true,
    });
    await once(server, 'listening');
  } catch (error) {
    closeSync(directory);
    return (error as NodeJS.ErrnoException).code === 'EADDRINUSE' ? undefined : () => {};
  }
  // A connection that cannot be accepted does not weaken the lock.
  server.on('error', () => {});
  return () => {
    server.close();
    closeSync(directory);
  };
}

/** Whether somebody is known to have the socket of the directory `path`. */
export async function isSocketTaken(path: string): Promise<boolean> {
  if (process.platform !== 'linux') return false;
  try {
    const socket = connect(nameOf(statSync(path, { bigint: true })));
    await once(socket, 'connect');
    socket.destroy();
    return true;
  } catch {
    return false;
  }
}

function nameOf({ dev, ino }: BigIntStats, purpose = ''): string {
  return `\0kommander-store-${dev}-${ino}-${purpose}`.padEnd(nameLength, '-');
}
