// The `attempt` of a command or query, which nodes and clients both offer.

import { isKommanderError } from './errors.ts';

/** Returns a refusal as a value. Every other error is thrown. */
export async function attempted(result: Promise<unknown>): Promise<unknown> {
  try {
    return { refusal: undefined, result: await result };
  } catch (error) {
    if (!isKommanderError(error, 'COMMAND_REFUSED')) throw error;
    return { refusal: error.details.refusal, details: error.cause };
  }
}
