// How a Linux x64 host starts the Node.js of other platforms. What is worked around here are limits
// of the emulators, and not of those platforms.

import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import process from 'node:process';
import { posixWord } from '../../src/base/shell-word.ts';

/** The command that stands for `node`, with its variables. */
export interface Platform {
  readonly words: readonly [string, ...string[]];
  readonly env: NodeJS.ProcessEnv;
}

/** The Node.js of this process. */
export const native: Platform = { words: [process.execPath], env: {} };

const qemu = 'qemu-aarch64-static';
const armRoot = '/usr/aarch64-linux-gnu';

const emulators = {
  Wine: { command: 'wine', files: [], packages: 'wine wine64' },
  QEMU: {
    command: qemu,
    files: ['libc.so.6', 'libstdc++.so.6', 'libatomic.so.1'].map(
      (name) => `${armRoot}/lib/${name}`,
    ),
    packages: 'qemu-user-static libc6-arm64-cross libstdc++6-arm64-cross libatomic1-arm64-cross',
  },
};

/** What this host lacks to run the emulator, as the end of a sentence. */
export function missingEmulator(name: 'Wine' | 'QEMU'): string | undefined {
  if (process.platform !== 'linux' || process.arch !== 'x64') return 'needs Linux on x64';
  const { command, files, packages } = emulators[name];
  if (spawnSync(command, ['--version']).status === 0 && files.every(existsSync)) return undefined;
  return `needs ${name}. On Debian: apt-get install --no-install-recommends ${packages}`;
}

/** Sets up a Windows of its own. Disposal ends all its processes. */
export function underWine(node: string): Platform & Disposable {
  const directory = mkdtempSync(path.join(tmpdir(), 'kommander-emulator-'));
  const preload = path.join(directory, 'wine.cjs');
  // Under Wine 8, a connection with TCP keep-alive fails.
  writeFileSync(preload, "process.binding('tcp_wrap').TCP.prototype.setKeepAlive = () => 0;");
  const env = {
    WINEPREFIX: path.join(directory, 'wine'),
    WINEDEBUG: '-all',
    // Wine would offer to download .NET and a browser, and write into the user's menus.
    WINEDLLOVERRIDES: 'mscoree,mshtml,winemenubuilder.exe=',
    NODE_OPTIONS: `--require="Z:${preload}"`,
  };
  const options = { env: { ...process.env, ...env }, stdio: 'ignore', timeout: 600_000 } as const;
  // Wine 8 says that it is Windows 7, which Node.js refuses.
  execFileSync('wine', ['winecfg', '-v', 'win10'], options);
  return {
    words: ['wine', node],
    env,
    [Symbol.dispose]() {
      for (const flag of ['--kill', '--wait']) spawnSync('wineserver', [flag], options);
      rmSync(directory, { recursive: true });
    },
  };
}

/** Writes a script that stands for the program `node`. */
export function underQemu(node: string): Platform & Disposable {
  const directory = mkdtempSync(path.join(tmpdir(), 'kommander-emulator-'));
  // Linux cannot start the program itself, so child processes need the script too. Node.js takes
  // `process.execPath` from /proc, where QEMU shows the program.
  const script = path.join(directory, 'node-arm64');
  const quoted = posixWord(node);
  writeFileSync(script, `#!/bin/sh\nexec ${qemu} -L ${armRoot} ${quoted} "$@"\n`, { mode: 0o755 });
  writeFileSync(`${script}.cjs`, `process.execPath = ${JSON.stringify(script)};`);
  const env = {
    NODE_OPTIONS: `--require="${script}.cjs"`,
    NODE_COMPILE_CACHE: path.join(directory, 'compile-cache'),
  };
  return { words: [script], env, [Symbol.dispose]: () => rmSync(directory, { recursive: true }) };
}
