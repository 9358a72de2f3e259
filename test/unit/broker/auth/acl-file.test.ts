import { describe, expect, it } from 'vitest';
import { type Acl, parseAcl } from '../../../../src/broker/auth/acl-file.js';

const READ = 1;
const WRITE = 2;
const DENY = 4;

/** Rules of a section as pairs of access and filter. */
function rulesOf({ users, anonymous, patterns }: Acl, section: string): (readonly [number, string])[] {
  const rules = section === '' ? anonymous : section === '%' ? patterns : users.get(section);
  return (rules ?? []).map(({ access, filter }) => [access, filter] as const);
}

const only = (line: string) => {
  const acl = parseAcl(line, 'acl');
  return { rules: rulesOf(acl, ''), notes: acl.notes };
};

describe('words of an ACL file', () => {
  it('are known in any case', () => {
    const acl = parseAcl(
      'User ann\nTOPIC Deny home/secret/#\nTopic READ home/#\nPattern ReadWrite d/%c',
      'acl',
    );
    expect(rulesOf(acl, 'ann')).toEqual([
      [DENY, 'home/secret/#'],
      [READ, 'home/#'],
    ]);
    expect(rulesOf(acl, '%')).toEqual([[READ | WRITE, 'd/%c']]);
  });

  it.each([
    'rw',
    'raed',
    'redwrite',
    'read/write',
    'read:',
    'dney',
    'Denied',
    'denny',
    'forbid',
    'allow',
    'r',
    'wirte',
    'readonly',
    'publish',
    '"deny"',
  ])('are an error when misspelt: %s', word => {
    expect(() => parseAcl(`user a\ntopic ${word} home/#`, 'my.acl')).toThrow(
      `my.acl line 2: "${word}" is not one of read, write, readwrite, deny`,
    );
  });

  it('are one for each rule', () => {
    expect(() => parseAcl('topic deny read home/secret', 'acl')).toThrow('acl line 1: "deny read"');
    expect(only('topic read "read me/#"').rules).toEqual([[READ, 'read me/#']]);
  });

  it('leave topics with blanks alone, and say how they are read', () => {
    for (const filter of [
      'living room/#',
      'red room/lamp',
      'white house',
      'Road 5/+/x',
      'dev 1/#',
      'Write',
    ]) {
      expect(only(`topic ${filter}`)).toEqual({
        rules: [[READ | WRITE, filter]],
        notes: [expect.stringContaining(`write: topic readwrite ${filter}`)],
      });
    }
    for (const line of ['topic home/living room/#', 'topic "living room/#"', 'topic read acme only'])
      expect(only(line).notes).toEqual([]);
  });
});

describe('names and topics of an ACL file', () => {
  it.each([
    ['user "alice"', 'alice'],
    ["user 'alice'", 'alice'],
    ['user “alice”', 'alice'],
    ['user alice # the admin', 'alice'],
    ['user alice\t#', 'alice'],
    ['user "alice" # the admin', 'alice'],
    ['user Jane Doe', 'Jane Doe'],
    ['user "room #5"', 'room #5'],
    ['user room #5', 'room #5'],
    ['user Jose\u0301', 'Jos\u00e9'],
    ['user Jose\u0301', 'Jose\u0301'],
    ['user "alice"', '"alice"'],
  ])('%s speaks of %s', (line, user) => {
    expect(rulesOf(parseAcl(`${line}\ntopic read x`, 'acl'), user)).toEqual([[READ, 'x']]);
  });

  it('says that a denial of $delayed/ stops no delayed message', () => {
    expect(only('topic deny $delayed/#').notes).toEqual([
      expect.stringContaining('stops no delayed message'),
    ]);
  });

  it('tells of a # that may begin a comment', () => {
    expect(parseAcl('user alice #admin', 'acl').notes).toEqual([
      expect.stringContaining('acl line 1: the name is taken to be "alice #admin"'),
    ]);
    expect(parseAcl('user "room #5"\nuser bob # x', 'acl').notes).toEqual([]);
  });

  it('keeps one section for one user, however the name is written', () => {
    const acl = parseAcl(
      'user alice\ntopic read a\nuser "alice"\ntopic read b\nuser alice # x\ntopic read c',
      'acl',
    );
    expect(rulesOf(acl, 'alice').map(([, filter]) => filter)).toEqual(['a', 'b', 'c']);
  });

  it.each([
    ['topic read home/# # all of it', [[READ, 'home/#']]],
    ['topic read home/x #all of it', [[READ, 'home/x']]],
    ['topic # # read/write', [[READ | WRITE, '#']]],
    ['topic read #', [[READ, '#']]],
    ['topic deny "home/secret/#"  # no', [[DENY, 'home/secret/#']]],
    [
      'topic read ku\u0308che',
      [
        [READ, 'ku\u0308che'],
        [READ, 'k\u00fcche'],
      ],
    ],
  ])('%s', (line, rules) => {
    expect(only(line).rules).toEqual(rules);
  });

  it.each([
    ['topic read # everything', 'no filter after "read"'],
    ['topic # everything', 'nothing after "topic"'],
    ['topic read room #5/lamp', '"room #5" mixes a wildcard with text'],
    ['topic read k\ufffdche', 'save the file as UTF-8'],
    ['user j\ufffdrg', 'save the file as UTF-8'],
  ])('%s is an error', (line, fault) => {
    expect(() => parseAcl(`# \ufffd\n${line}`, 'acl')).toThrow(`acl line 2: `);
    expect(() => parseAcl(`# \ufffd\n${line}`, 'acl')).toThrow(fault);
  });

  it('reads lines however they end', () => {
    expect(rulesOf(parseAcl('user a\rtopic x\r\ntopic y\n\rtopic z', 'acl'), 'a')).toHaveLength(3);
  });
});
