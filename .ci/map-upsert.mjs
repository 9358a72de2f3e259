// Gives the Node.js 24 of .ci/test-uws the two methods of Map that the broker uses from Node.js 26.
Map.prototype.getOrInsertComputed = function (key, compute) {
  if (!this.has(key)) this.set(key, compute(key));
  return this.get(key);
};
Map.prototype.getOrInsert = function (key, value) {
  return this.getOrInsertComputed(key, () => value);
};
