/** A field has a date in the operator's time zone. The address has it in UTC, so that it means the same everywhere. */
import { localText, utcText } from '../../../common/base/io/date-text.js';
import { parseTime } from '../../../integrations/archive/io/typed-times.js';

/** Returns undefined for an age, and for a text that is no time. */
function dateIn(text = ''): number | undefined {
  try {
    const time = parseTime(text);
    return 'dateMs' in time ? time.dateMs : undefined;
  } catch {
    return undefined;
  }
}

export function timeForAddress(text: string | undefined): string | undefined {
  const dateMs = dateIn(text);
  return dateMs === undefined ? text : utcText(dateMs).replace('.000', '');
}

/** A date stays as it is if it has a fraction of a second, or if its local time occurs twice. */
export function timeForField(text: string | undefined): string | undefined {
  const dateMs = dateIn(text);
  const local = dateMs === undefined ? text : localText(dateMs).replace(/:00$/, '');
  return dateIn(local) === dateMs ? local : text;
}
