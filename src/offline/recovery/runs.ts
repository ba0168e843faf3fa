// For the report of a recovery, finds the workflow run (one execution) to which a message belongs.
// The service of the workflows has a fixed name, and its messages name their run in one of a few
// fields.

import { propertyOf } from '../../services/commands/thrown.ts';

/** That service's key in the option `machines`. */
export const workflowsName = 'workflows';

/** @param value the tag of a call, or the input of a message to the service of the workflows */
export function runIn(value: unknown): string | undefined {
  const [workflow, id] = [propertyOf(value, 'workflow'), propertyOf(value, 'id')];
  if (typeof workflow === 'string' && typeof id === 'string') return `${workflow}/${id}`;
  const run = propertyOf(value, 'run') ?? propertyOf(propertyOf(value, 'from'), 'run');
  return typeof run === 'string' ? run : undefined;
}
