// Preloaded into a node, this file makes the folder E2E_CGROUP its control group.
const fs = require('node:fs');

const read = fs.readFileSync;
const folder = process.env.E2E_CGROUP;
const texts = new Map([
  ['/proc/self/cgroup', '0::/\n'],
  ['/proc/self/mountinfo', `30 20 0:26 / ${folder} rw - cgroup2 cgroup2 rw\n`],
]);

fs.readFileSync = (path, options) => texts.get(path) ?? read(path, options);
require('node:module').syncBuiltinESMExports();
process.constrainedMemory = () => Number(read(`${folder}/memory.max`, 'utf8'));
