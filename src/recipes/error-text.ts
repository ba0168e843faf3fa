// What the log keeps of an error that a job's handler or a scheduled task has thrown.

import * as v from 'valibot';
import { errorTextLengthMax } from './library.ts';

export const anError: v.GenericSchema<string> = v.pipe(v.string(), v.maxLength(errorTextLengthMax));
