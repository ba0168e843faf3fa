// Asks the person at the terminal before a command destroys data. A script confirms with the
// command's `--confirm` instead.

import { createInterface } from 'node:readline';
import type { Command } from 'commander';
import { isJson, printError } from './output.ts';

/** Whether somebody is there to answer. */
export function canAsk(command: Command): boolean {
  return process.stdin.isTTY && !isJson(command);
}

/** The line that is typed; empty if the input ends first. */
export async function answerTo(prompt: string): Promise<string> {
  printError(prompt);
  const lines = createInterface({ input: process.stdin, terminal: false });
  const first = await lines[Symbol.asyncIterator]().next();
  lines.close();
  return first.done ? '' : first.value.trim();
}
