'use strict';
// Conversion of options and paths for the native module.

const { fileURLToPath } = require('node:url');
const { native, wrongType } = require('./errors');
const { toJson } = require('./numbers');

/** Recognizes URLs as Node.js does, including those of another context. */
function isUrl(value) {
  return typeof value?.href === 'string' && typeof value.protocol === 'string';
}

/** Converts a path or file URL to a path. */
function toPath(name, path) {
  if (isUrl(path)) return native(() => fileURLToPath(path));
  if (typeof path === 'string') return path;
  throw wrongType(`${name} must be a string or a file URL, not ${typeof path}`);
}

/** Converts the options of a store or queue to JSON. */
function optionsToJson(options) {
  const { directories } = options;
  if (directories === undefined) return toJson(options);
  if (!Array.isArray(directories)) throw wrongType('directories must be an array');
  return toJson({ ...options, directories: directories.map(toDirectory) });
}

/** Converts a directory, given as a path, a URL or an object with options. */
function toDirectory(directory) {
  if (typeof directory === 'string' || isUrl(directory)) return toPath('path', directory);
  if (typeof directory !== 'object' || directory === null) {
    throw wrongType('a path must be a string');
  }
  return { ...directory, path: toPath('path', directory.path) };
}

function checkString(name, value) {
  if (typeof value !== 'string') throw wrongType(`${name} must be a string, not ${typeof value}`);
  return value;
}

function checkBoolean(name, value) {
  if (typeof value !== 'boolean') throw wrongType(`${name} must be a boolean, not ${typeof value}`);
}

module.exports = { checkBoolean, checkString, optionsToJson, toDirectory, toPath };
