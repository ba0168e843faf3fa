// What a contract suite needs of a test runner: a way to name and run a test. `node:test` fits, and
// so do Vitest, Jest and Mocha: `walContract({ test }, factory)`.

/** What a contract suite needs of a test runner. `{ test }` of `node:test`, Vitest or Jest fits. */
export interface ContractRunner {
  test(name: string, body: () => Promise<void>): unknown;
}

/** Registers one test of a contract. The body gets a subject of its own. */
export type Rule<Subject> = (name: string, body: (subject: Subject) => Promise<void>) => void;

/** Rules that each get a fresh subject from `open`, and dispose of it even if the test fails. */
export function rulesOf<Subject extends { dispose?(): Promise<void> }>(
  runner: ContractRunner,
  open: () => Promise<Subject>,
): Rule<Subject> {
  return (name, body) => {
    runner.test(name, async () => {
      const subject = await open();
      await withCleanUp(
        () => body(subject),
        async () => subject.dispose?.(),
      );
    });
  };
}

/** Runs `work`, and then `cleanUp`, whether or not `work` fails. */
export async function withCleanUp<Value>(
  work: () => Promise<Value>,
  cleanUp: () => Promise<void>,
): Promise<Value> {
  try {
    return await work();
  } finally {
    await cleanUp();
  }
}
