// What a process and its data directory take during an operation, from the `/proc` of Linux. The
// figures include all threads of the process.

import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';

export interface ResourceUse {
  /** The bytes of all system calls, so also those of the page cache and of sockets. */
  readonly readBytes: number;
  readonly writtenBytes: number;
  readonly cpuSeconds: number;
  readonly peakDiskBytes: number;
  readonly peakResidentBytes: number;
}

const sampleMs = 200;
const clockTicksPerSecond = 100;

/** @returns the function that ends the measurement */
export function measureResources(pid: number, directory: string): () => ResourceUse {
  const before = countersOf(pid);
  let [peakDiskBytes, peakResidentBytes] = [0, 0];
  const sample = (): void => {
    peakDiskBytes = Math.max(peakDiskBytes, diskBytesOf(directory));
    peakResidentBytes = Math.max(peakResidentBytes, 1_024 * fieldOf(pid, 'status', 'VmRSS'));
  };
  const timer = setInterval(sample, sampleMs).unref();
  return () => {
    clearInterval(timer);
    sample();
    const after = countersOf(pid);
    return {
      readBytes: after.readBytes - before.readBytes,
      writtenBytes: after.writtenBytes - before.writtenBytes,
      cpuSeconds: after.cpuSeconds - before.cpuSeconds,
      peakDiskBytes,
      peakResidentBytes,
    };
  };
}

function countersOf(pid: number): Pick<ResourceUse, 'readBytes' | 'writtenBytes' | 'cpuSeconds'> {
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
  const [userTicks, systemTicks] = stat.slice(stat.lastIndexOf(')')).split(' ').slice(12);
  return {
    readBytes: fieldOf(pid, 'io', 'rchar'),
    writtenBytes: fieldOf(pid, 'io', 'wchar'),
    cpuSeconds: (Number(userTicks) + Number(systemTicks)) / clockTicksPerSecond,
  };
}

function fieldOf(pid: number, file: string, name: string): number {
  const text = readFileSync(`/proc/${pid}/${file}`, 'utf8');
  return Number(new RegExp(`^${name}:\\s*(\\d+)`, 'm').exec(text)?.[1]);
}

function diskBytesOf(directory: string): number {
  let byteCount = 0;
  for (const name of readdirSync(directory, { recursive: true, encoding: 'utf8' }))
    byteCount += 512 * (statSync(join(directory, name), { throwIfNoEntry: false })?.blocks ?? 0);
  return byteCount;
}
