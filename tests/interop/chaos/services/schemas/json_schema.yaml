# The keys are objects, so each sample needs one.
topics:
  orders:
    key_schema: {type: json, text: '{"type": "object"}'}
    value_schema: {type: json, text: '{"type": "object", "required": ["id"]}'}
