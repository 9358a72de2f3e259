import { describe, expect, it } from 'vitest';
import {
  DataIdentity,
  isOtherData,
  type KnownKeySpace,
} from '../../../../../src/cluster/underlay/admission/data-identity.js';

const [SESSIONS, RETAINED, OF_GROUP] = [1, 2, 0x101];

const written = (name: number, keySpaceId: number, isOwn = false) => ({
  name,
  keySpaceId,
  isWritten: true,
  isOwn,
});
const empty = (name: number, keySpaceId: number) => ({ name, keySpaceId, isWritten: false, isOwn: true });

describe('two hosts', () => {
  it.each([
    ['that wrote to different sessions', true, [written(SESSIONS, 1)], [written(SESSIONS, 2)]],
    [
      'that share only their retained messages',
      true,
      [written(SESSIONS, 1), written(RETAINED, 3)],
      [written(SESSIONS, 2), written(RETAINED, 3)],
    ],
    [
      'that were bootstrapped separately and wrote to different services',
      true,
      [written(SESSIONS, 1), empty(RETAINED, 3)],
      [empty(SESSIONS, 2), written(RETAINED, 4)],
    ],
    [
      'of one cluster that wrote to different services during a partition',
      false,
      [written(SESSIONS, 1), empty(RETAINED, 3)],
      [empty(SESSIONS, 1), written(RETAINED, 3)],
    ],
    ['that each know one service', false, [written(SESSIONS, 1)], [written(RETAINED, 3)]],
    ['of which one has written nothing', false, [written(SESSIONS, 1)], [empty(SESSIONS, 2)]],
  ])('%s have other data: %s', (_, expected, one, other) => {
    expect([isOtherData(one, other, true), isOtherData(other, one, true)]).toEqual([expected, expected]);
  });

  it('do not differ by a list that leaves out the empty key spaces', () => {
    expect(isOtherData([written(SESSIONS, 1), empty(RETAINED, 3)], [written(RETAINED, 4)], false)).toBe(
      false,
    );
  });
});

describe('the identity of a host', () => {
  function host(...atFirst: KnownKeySpace[]) {
    let known = atFirst;
    const identity = new DataIdentity({
      store: 9,
      keySpaces: () => known,
      hostOf: () => 0,
      missingHosts: () => [],
    });
    return {
      identity,
      sees(...now: KnownKeySpace[]) {
        known = now;
      },
      keySpaceIds: () => identity.keySpaces.map(({ keySpaceId }) => keySpaceId),
    };
  }

  it('is that of the first host with data, until its own disk has other data', () => {
    const { identity, sees, keySpaceIds } = host(empty(SESSIONS, 5));
    identity.adopt([written(SESSIONS, 1), empty(RETAINED, 3), written(OF_GROUP, 4)]);
    identity.adopt([written(SESSIONS, 2)]);
    expect([keySpaceIds(), identity.isExpectingData]).toEqual([[1], true]);
    sees(written(SESSIONS, 2));
    expect([keySpaceIds(), identity.isExpectingData]).toEqual([[1], true]);
    sees(written(SESSIONS, 2), written(SESSIONS, 1));
    expect([keySpaceIds(), identity.isExpectingData]).toEqual([[1], false]);
    sees(written(SESSIONS, 2), written(SESSIONS, 1));
    expect(keySpaceIds()).toEqual([1]);
    sees(written(SESSIONS, 1), written(SESSIONS, 5, true));
    expect(keySpaceIds()).toEqual([5]);
  });

  it('loses a key space whose stores were forgotten, and does not adopt it again', () => {
    const { identity, sees, keySpaceIds } = host(written(SESSIONS, 1));
    expect(keySpaceIds()).toEqual([1]);
    sees();
    identity.adopt([written(SESSIONS, 1)]);
    expect(keySpaceIds()).toEqual([]);
  });

  it('is claimed in full only at a first contact', () => {
    const { identity } = host(written(SESSIONS, 1), empty(RETAINED, 2), written(OF_GROUP, 3));
    expect(identity.claim(true, false)?.keySpaces).toHaveLength(3);
    expect(identity.claim(false, false)).toMatchObject({ store: 9, keySpaces: [{ keySpaceId: 1 }] });
  });
});
