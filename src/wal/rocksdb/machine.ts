// Checks whether RocksDB works on this host (called a machine here). Its package has binaries for
// two kinds of machines and does not check for others: on an old processor the process would crash
// in the middle of a write. One function describes the machine and another one judges the
// description, so that tests can judge machines other than their own.

import { readdirSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { KommanderError } from '../../base/errors.ts';
import { glibcVersion as ownGlibcVersion } from '../../ports/runtime.ts';

/**
 * The name has no literal type: the package has no types, and programs that compile against ours
 * must not need them.
 */
export const packageName: string = '@nxtedition/rocksdb';
export const installCommand: string = `npm install ${packageName}`;

export interface Machine {
  /** As in `process.platform` and `process.arch`. */
  readonly platform: string;
  readonly architecture: string;
  /** Only set on Linux. Undefined: another C library. */
  readonly glibcVersion: string | undefined;
  /** The flags that Linux reports for the processor. Undefined: unknown. */
  readonly cpuFeatures: ReadonlySet<string> | undefined;
  /**
   * `brought`: the prebuilt binary of the package. `own`: compiled on this machine, for this
   * machine.
   */
  readonly packageBuild: 'brought' | 'own' | 'missing';
}

/** Why RocksDB should not be used. */
export interface RocksDbObstacle {
  readonly reason: string;
  /**
   * What the obstacle rules out. `never`: RocksDB does not run. `newStores`: it runs, but no new
   * store should use it. `install`: it can be installed.
   */
  readonly rulesOut: 'never' | 'newStores' | 'install';
}

/** The oldest glibc with which the binary for Linux loads. */
const glibcMin = [2, 34] as const;
/**
 * The binary for Linux was compiled for processors with this feature. It also uses features of the
 * same generation (BMI2, FMA, LZCNT). These other features are not checked, because virtual
 * machines often hide them from Linux although they work.
 */
const cpuFeatureNeeded = 'avx2';

/** Why RocksDB cannot be used on `machine`. Undefined if it can be used. */
export function rocksDbObstacle(machine: Machine): RocksDbObstacle | undefined {
  const { platform, packageBuild } = machine;
  const never =
    (packageBuild === 'own' ? undefined : whyNoBinary(machine)) ?? whyNoProcessor(machine);
  if (never !== undefined) return { reason: never, rulesOut: 'never' };
  if (packageBuild === 'missing')
    return { reason: `the package ${packageName} is not installed`, rulesOut: 'install' };
  if (platform === 'darwin') {
    const reason =
      'on macOS RocksDB does not make the disk write, and a power loss may take acknowledged writes';
    return { reason, rulesOut: 'newStores' };
  }
  if (isLinuxX64(machine) && machine.cpuFeatures === undefined) {
    const reason = 'the features of the processor are not known: /proc/cpuinfo cannot be read';
    return { reason, rulesOut: 'newStores' };
  }
  return undefined;
}

function isLinuxX64({ platform, architecture }: Machine): boolean {
  return platform === 'linux' && architecture === 'x64';
}

function whyNoBinary(machine: Machine): string | undefined {
  const { platform, architecture, glibcVersion } = machine;
  if (platform === 'darwin' && architecture === 'arm64') return undefined;
  if (!isLinuxX64(machine))
    return `RocksDB has no build for ${platform} ${architecture}, only for Linux x64 and macOS arm64`;
  const needed = `RocksDB needs glibc ${glibcMin.join('.')} or newer`;
  if (glibcVersion === undefined) return `${needed}, and this Linux has another C library (musl?)`;
  const [major = 0, minor = 0] = glibcVersion.split('.').map(Number);
  const isOld = major < glibcMin[0] || (major === glibcMin[0] && minor < glibcMin[1]);
  return isOld ? `${needed}, and this Linux has ${glibcVersion}` : undefined;
}

/** The processor matters even when the package is compiled on the machine itself. */
function whyNoProcessor(machine: Machine): string | undefined {
  const { cpuFeatures } = machine;
  if (!isLinuxX64(machine) || cpuFeatures === undefined) return undefined;
  return cpuFeatures.has(cpuFeatureNeeded)
    ? undefined
    : `RocksDB needs a processor with ${cpuFeatureNeeded.toUpperCase()}, which this one does not have`;
}

/**
 * Checks that RocksDB works here before it is loaded.
 *
 * @param use `beginStore`: it will be used for a new store
 * @throws MISSING_DEPENDENCY
 */
export function checkRocksDb(use: 'open' | 'beginStore', machine: Machine = thisMachine()): void {
  const obstacle = rocksDbObstacle(machine);
  if (obstacle === undefined || (obstacle.rulesOut === 'newStores' && use === 'open')) return;
  const advice = obstacle.rulesOut === 'install' ? `install it (${installCommand}), or use` : 'use';
  throw new KommanderError(
    `the RocksDB log store cannot be used here: ${obstacle.reason}; ${advice} another engine: --wal segment, or none ` +
      'named (in a program: segmentWal, or durableWal)',
    {
      code: 'MISSING_DEPENDENCY',
      details:
        obstacle.rulesOut === 'install' ? { install: installCommand } : { reason: obstacle.reason },
    },
  );
}

let cachedMachine: Omit<Machine, 'packageBuild'> | undefined;

/** The machine that runs this process. */
export function thisMachine(): Machine {
  const { platform, arch: architecture } = process;
  const isLinux = platform === 'linux';
  cachedMachine ??= {
    platform,
    architecture,
    glibcVersion: isLinux ? ownGlibcVersion() : undefined,
    cpuFeatures: isLinux ? cpuFeatures() : undefined,
  };
  return { ...cachedMachine, packageBuild: packageBuild() };
}

function cpuFeatures(): ReadonlySet<string> | undefined {
  let text: string;
  try {
    text = readFileSync('/proc/cpuinfo', 'utf8');
  } catch {
    // A sandbox may hide this file.
    return undefined;
  }
  const [, flags] = /^flags\s*:(.*)$/m.exec(text) ?? [];
  return flags === undefined ? undefined : new Set(flags.trim().split(/\s+/));
}

/** The main file of the package. Throws if it is not installed. */
export function packagePath(): string {
  // A bundle in the format CommonJS has no `import.meta.url`.
  const here = (import.meta.url as string | undefined) ?? __filename;
  return createRequire(here).resolve(packageName);
}

function packageBuild(): Machine['packageBuild'] {
  let directory: string;
  try {
    directory = dirname(packagePath());
  } catch {
    return 'missing';
  }
  try {
    const names = readdirSync(join(directory, 'build', 'Release'));
    return names.some((name) => name.endsWith('.node')) ? 'own' : 'brought';
  } catch {
    return 'brought';
  }
}
