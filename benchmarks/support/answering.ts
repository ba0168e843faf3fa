// The child's side of the channel to a benchmark: each request gets one reply, and the process ends
// with its parent.

import process from 'node:process';
import type { ReplyMessage, RequestMessage, RequestTable } from './node-requests.ts';

/** A function for each request. */
export type Answers<Requests extends RequestTable<Requests>> = {
  readonly [Name in keyof Requests]: (
    request: Requests[Name]['request'],
  ) => Requests[Name]['reply'] | Promise<Requests[Name]['reply']>;
};

export function answerParent<Requests extends RequestTable<Requests>>(
  answers: Answers<Requests>,
): void {
  async function answer({ id, name, body }: RequestMessage<keyof Requests>): Promise<void> {
    let reply: ReplyMessage;
    try {
      // The parent's side of the channel is typed by the same table.
      reply = { id, body: await answers[name](body) };
    } catch (error) {
      reply = {
        id,
        error: error instanceof Error ? (error.stack ?? error.message) : String(error),
      };
    }
    process.send?.(reply);
  }
  process.on('disconnect', () => process.exit(0));
  process.on('message', (message) => void answer(message as RequestMessage<keyof Requests>));
}
