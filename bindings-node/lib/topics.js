'use strict';
// The escape for names that are not valid topics.

const binding = require('../binding');
const { native, wrongType } = require('./errors');
const { checkString } = require('./options');

/** Checks a name or key. Different strings with lone surrogates would be equal in UTF-8. */
function checkName(name, value) {
  if (!/\p{Surrogate}/u.test(checkString(name, value))) return value;
  throw wrongType(`${name} must not contain lone surrogates`);
}

const escapeTopic = (name) => native(() => binding.escapeTopic(checkName('name', name)));
const unescapeTopic = (topic) => native(() => binding.unescapeTopic(checkString('topic', topic)));

module.exports = { checkName, escapeTopic, unescapeTopic };
