// Gives a process the host name in HOST_NAME, as a new container has one.
const { syncBuiltinESMExports } = require('node:module');
const os = require('node:os');

os.hostname = () => process.env.HOST_NAME;
syncBuiltinESMExports();
