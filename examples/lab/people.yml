# The people of a lab, and their groups.
#   tidegate apply examples/lab
type: policy
users:
  ann: {role: contributor}
  ben: {role: contributor}
  cem: {role: contributor}
  dia: {role: contributor}
teams:
  nlp: {members: [ann, ben], closed: true}
  vision: {members: [cem], closed: true}
  speech: {members: [dia], closed: true}
