// Makes the process that preloads this file behave as on Windows, where that is stricter than
// Linux: in signals, syncs and renames. Paths keep the form of Linux. A test presses Ctrl-C with
// SIGINT and Ctrl-Break with SIGUSR2, and closes the console with SIGHUP.

import { ChildProcess } from 'node:child_process';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';

type Call = (...values: unknown[]) => unknown;
type Check = (first: unknown) => void;

Object.defineProperty(process, 'platform', { value: 'win32' });

// No listener hears of a signal from another process: libuv ends the receiver at once.
wrap(process, 'kill', (kill, [id, signal]) => kill(id, sent(signal)));
wrap(ChildProcess.prototype, 'kill', (kill, [signal]) => kill(sent(signal)));
process.on('SIGUSR2', () => process.emit('SIGBREAK', 'SIGBREAK') || process.kill(process.pid));
for (const name of ['on', 'addListener', 'prependListener'])
  wrap(process, name, (listen, [event, listener]) =>
    /^SIG(?:TERM|QUIT|USR)/.test(String(event)) ? process : listen(event, listener),
  );

guard('fsync', checkMayWrite);
guard('fdatasync', checkMayWrite);
guard('rename', checkHasNoOpenFile);
wrap(fs.promises, 'rename', async (rename, values) => {
  checkHasNoOpenFile(values[0]);
  return await rename(...values);
});
wrap(fs.promises, 'open', async (open, values) => {
  const file = (await open(...values)) as fs.promises.FileHandle;
  for (const name of ['sync', 'datasync'])
    wrap(file, name, async (sync) => {
      checkMayWrite(file.fd);
      return await sync();
    });
  return file;
});
syncBuiltinESMExports();

function wrap(owner: object, name: string, call: (real: Call, values: unknown[]) => unknown): void {
  const real = Reflect.get(owner, name) as Call;
  Reflect.set(owner, name, function (this: unknown, ...values: unknown[]) {
    return call(real.bind(this), values);
  });
}

/** Puts a check before a function of `fs` that takes a callback, and before its blocking twin. */
function guard(name: string, check: Check): void {
  wrap(fs, `${name}Sync`, (real, values) => {
    check(values[0]);
    return real(...values);
  });
  wrap(fs, name, (real, values) => {
    try {
      check(values[0]);
    } catch (error) {
      return process.nextTick(values.at(-1) as Call, error);
    }
    return real(...values);
  });
}

function sent(signal: unknown = 'SIGTERM'): unknown {
  if (signal === 0) return 0;
  if (/^SIG(?:TERM|INT|QUIT|KILL)$/.test(String(signal))) return 'SIGKILL';
  throw refusal('ENOSYS', 'kill');
}

/** A folder is never open for writing, so this refuses folders too. */
function checkMayWrite(descriptor: unknown): void {
  // The mode of the link says how the file was opened.
  const link = fs.lstatSync(`/proc/self/fd/${String(descriptor)}`, { throwIfNoEntry: false });
  if (link !== undefined && (link.mode & fs.constants.S_IWUSR) === 0)
    throw refusal('EPERM', 'fsync');
}

/** Only the files that this process has open are seen. */
function checkHasNoOpenFile(path: unknown): void {
  const given = path as fs.PathLike;
  if (fs.lstatSync(given, { throwIfNoEntry: false })?.isDirectory() !== true) return;
  const inside = `${fs.realpathSync(given)}/`;
  if (fs.readdirSync('/proc/self/fd').some((each) => pathOf(each)?.startsWith(inside)))
    throw refusal('EPERM', 'rename');
}

function pathOf(descriptor: string): string | undefined {
  try {
    return fs.readlinkSync(`/proc/self/fd/${descriptor}`);
  } catch {
    // It was closed meanwhile.
    return undefined;
  }
}

function refusal(code: string, syscall: string): Error {
  return Object.assign(new Error(`${code}: refused as on Windows, ${syscall}`), { code, syscall });
}
