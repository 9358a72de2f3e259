import { expect, it } from 'vitest';
import { openApiDocument } from '../../../../src/admin/api/openapi.js';
import { routeTable } from '../../../../src/admin/api/table.js';

const DURATIONS =
  'ageMs agoMs clockSkewMs delayMs drainMs leftMs loopDelayMs medianMs oldestAgeMs p99Ms rejectionLagMs roundTripMs timeoutMs uptimeMs';
/** These hold dates from the beginning, or their routes convert them one by one. */
const DATES =
  'fromMs lastLossMs newestMs nowMs oldestMs publishedBeforeMs reachedMs recordedSinceMs sinceMs startedMs toMs untilMs';

function* fieldsIn(schema: unknown): Iterable<string> {
  if (typeof schema !== 'object' || schema === null) return;
  yield* Object.keys((schema as { properties?: object }).properties ?? {});
  for (const part of Object.values(schema)) yield* fieldsIn(part);
}

/** `Dates.within` converts cluster time to a date only in a field with that suffix. */
it('a time in the API is named with AtMs, unless it is known to need no conversion', async () => {
  const document = openApiDocument(await routeTable({ context: { use: () => ({}) } } as never), '1');
  const others = [...new Set(fieldsIn(document))].filter(
    name => /Ms$/.test(name) && !/(^a|A)tMs$/.test(name),
  );
  expect(others.sort()).toEqual(`${DURATIONS} ${DATES}`.split(' ').sort());
});
