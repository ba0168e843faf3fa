// Runs programs, and the commands that the guides print, for the tests of deploy/.

import { execFile, spawn } from 'node:child_process';
import { cpSync, mkdirSync, openSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import { must } from '../../src/base/assert.ts';

export const projectRoot: string = path.join(import.meta.dirname, '../..');
const commandMsMax = 600_000;

/**
 * @returns its standard output.
 * @throws an error with `code`, `stdout` and `stderr` unless it exits with 0
 */
export async function run(program: string, ...parameters: readonly string[]): Promise<string> {
  const running = promisify(execFile)(program, parameters, {
    timeout: commandMsMax,
    maxBuffer: 2 ** 26,
  });
  running.child.stdin?.end();
  return (await running).stdout.trim();
}

export function shell(script: string): Promise<string> {
  return run('sh', '-ec', script);
}

/**
 * Starts a server that ends with the process namespace of the test. Its output goes to PROGRAM.log.
 */
export function startServer(
  program: string,
  parameters: readonly string[],
): ReturnType<typeof spawn> {
  const log = openSync(`${program}.log`, 'a');
  return spawn(program, parameters, { stdio: ['ignore', log, log] });
}

/** The first block of commands below a heading of the guide to deployment. */
export function guideCommands(heading: string): string {
  const text = readFileSync(path.join(projectRoot, 'docs/operate/deploy.md'), 'utf8');
  const section = text.split('\n### ').find((each) => each.startsWith(`${heading}\n`));
  return must(/```sh\n(.*?)```/s.exec(section ?? '')?.[1], `the guide has commands in ${heading}`);
}

/** Makes a folder in the working directory, and returns its absolute path. */
export function folder(name: string): string {
  mkdirSync(name, { recursive: true });
  return path.resolve(name);
}

/** Copies a folder of deploy/ into the working directory. */
export function copyRecipe(name: string): void {
  cpSync(path.join(projectRoot, 'deploy', name), '.', { recursive: true });
}

export function passed(text: string): void {
  process.stdout.write(`  ok  ${text}\n`);
}
