"""What all kinds of training share. Nothing here looks into the script, or changes a method of another object."""
