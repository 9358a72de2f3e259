import { expect, it } from 'vitest';
import { SerialMap } from '../../../../src/integrations/queue/serial-map.js';
import { randomFor } from '../../../support/seed.js';

it('a serial map agrees with a Map, also while its oldest entry stays', () => {
  const random = randomFor('serial map');
  const [map, model] = [new SerialMap<number>(), new Map<number, number>()];
  for (let key = 1; key < 3_000; key += 1 + random.below(2)) {
    map.add(key, -key);
    model.set(key, -key);
    for (const gone of [key - random.below(20), key - 20, key - 21].filter(one => one > 1)) {
      map.delete(gone);
      model.delete(gone);
    }
    const wanted = key + 1 - random.below(30);
    const next = model.entries().find(([one]) => one >= wanted)?.[1];
    expect([map.size, map.get(wanted), map.from(wanted)]).toEqual([model.size, model.get(wanted), next]);
  }
  expect(map.values()).toEqual([...model.values()]);
});
