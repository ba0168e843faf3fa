// Disks whose power can be cut: ext4 volumes in files, mounted by loop. The kernel shuts one down
// without a flush, as if its cable was pulled: what it had not written by itself, or because it was
// asked to, is gone at the next mount, which recovers the file system from its journal.

import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, ftruncateSync, mkdirSync, openSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';

/** Of each volume. Its file has holes where nothing was written. */
const volumeBytes = 1_073_741_824;

/**
 * Shuts the volumes down that are mounted at its arguments when it gets a line: the ids of the
 * processes that use them. The request is EXT4_IOC_SHUTDOWN, _IOR('X', 125, __u32); 2 is
 * EXT4_GOING_FLAGS_NOLOGFLUSH.
 *
 * The processes are killed first, so that they run no instruction more. They would be told lies:
 * for a file that has grown, an fdatasync that the shutdown interrupts returns success, and its
 * bytes are gone (seen with Linux 6.18).
 */
const switchProgram = `
  my $flags = pack("L", 2);
  my @volumes = map { sysopen(my $volume, $_, 0) or die "$_: $!\\n"; $volume } @ARGV;
  $| = 1;
  print "ready\\n";
  defined(my $processes = <STDIN>) or exit;
  kill "KILL", split " ", $processes;
  for (@volumes) { ioctl($_, 0x8004587D, $flags) or die "EXT4_IOC_SHUTDOWN: $!\\n" }
`;

export interface Volume {
  /** The file that it lies in. */
  readonly image: string;
  /** Where it is mounted. */
  readonly path: string;
}

/**
 * Makes an empty volume in `directory` and mounts it.
 *
 * @throws Error this process may not, or a program is missing
 */
export function makeVolume(directory: string, name: string): Volume {
  const volume = { image: join(directory, `${name}.ext4`), path: join(directory, name) };
  mkdirSync(volume.path);
  const file = openSync(volume.image, 'wx');
  ftruncateSync(file, volumeBytes);
  closeSync(file);
  run('mkfs.ext4', '-q', volume.image);
  mount(volume);
  return volume;
}

/** The loop device is given back by the kernel when the volume is unmounted. */
export function mount({ image, path }: Volume): void {
  run('mount', '-o', 'loop', image, path);
}

export function unmount({ path }: Volume): void {
  run('umount', path);
}

/**
 * Unmounts it as soon as nobody uses it any more; for the end of a process, which waits for
 * nothing.
 */
export function letGo({ path }: Volume): void {
  spawnSync('umount', ['--lazy', path], { stdio: 'ignore' });
}

/**
 * The power of some volumes. It is at hand, so that a cut comes within microseconds and for all of
 * them at once.
 */
export class PowerSwitch {
  readonly #child: ChildProcess;
  readonly #complaint: Promise<string>;

  private constructor(volumes: readonly Volume[]) {
    const paths = volumes.map(({ path }) => path);
    const child = spawn('perl', ['-e', switchProgram, ...paths], { stdio: 'pipe' });
    this.#child = child;
    this.#complaint = text(child.stderr);
  }

  /** @throws Error a volume is not mounted, or there is no perl */
  static async of(volumes: readonly Volume[]): Promise<PowerSwitch> {
    const power = new PowerSwitch(volumes);
    const { stdout } = power.#child;
    if (stdout === null) throw new Error('the output of perl is a pipe');
    await Promise.race([once(stdout, 'data'), once(power.#child, 'exit')]);
    if (power.#child.exitCode !== null) throw new Error(`perl: ${await power.#complaint}`);
    return power;
  }

  /**
   * @param processIds of those that stand still with their disks
   * @throws Error the kernel refused
   */
  async cut(processIds: readonly number[]): Promise<void> {
    const exited = once(this.#child, 'exit');
    this.#child.stdin?.write(`${processIds.join(' ')}\n`);
    const [code] = (await exited) as [number | null];
    if (code !== 0) throw new Error(`the power cannot be cut: ${await this.#complaint}`);
  }

  /** Lets go of the volumes. Idempotent; nothing is cut. */
  [Symbol.dispose](): void {
    this.#child.kill('SIGKILL');
  }
}

function run(command: string, ...args: readonly string[]): void {
  const { error, status, stderr } = spawnSync(command, args, { encoding: 'utf8' });
  if (error !== undefined) throw error;
  if (status !== 0) throw new Error(`${command} ${args.join(' ')}: ${stderr.trim()}`);
}
